package main

import (
	"strings"
	"testing"
)

func TestTheCostOfEncryptionIsShownOnceItIsMeasured(t *testing.T) {
	s := selection{results: map[string][]*table{}}
	if got := s.encryption(); got != "" || s.missing != nil {
		t.Errorf("without results: %q, %v", got, s.missing)
	}
	s.results["encryption"] = tablesOf(t, `BenchmarkEncryptedGet/peer=p2pcache/size=100B/callers=1-2 1 100 cpu-ns/op 50 ops/s
BenchmarkEncryptedGet/peer=encrypted/size=100B/callers=1-2 1 143 cpu-ns/op 40 ops/s
`)
	s.results["encryptedshop"] = tablesOf(t, `BenchmarkEncryptedShop/updates=1%/peer=p2pcache-2 1 100 ops/s
BenchmarkEncryptedShop/updates=1%/peer=p2pcache-encrypted-2 1 90 ops/s
BenchmarkEncryptedShop/updates=1%/peer=rueidis-2 1 60 ops/s
BenchmarkEncryptedShop/updates=1%/peer=rueidis-encrypted-2 1 45 ops/s
BenchmarkEncryptedShop/updates=1%/peer=rueidis-no-lists-2 1 75 ops/s
BenchmarkEncryptedShop/updates=1%/peer=rueidis-no-lists-encrypted-2 1 30 ops/s
`)
	got := s.encryption()
	for _, want := range []string{"| 100B | 1 | 1.43×, 0.80× | –, – |\n", "| 1% | 0.90× | 1.20× | 2.00× |\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}
}
