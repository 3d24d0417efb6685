package lru_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/lru"
)

func TestOnEvictGetsEachEvictedEntryAndNoOther(t *testing.T) {
	c, evicted := newCache(t, lru.Config{MaxBytes: 256 << 10}), make(map[string]int)
	valueOf := func(key string) string { return strings.Repeat(key, 100) }
	fill := func(prefix string) {
		for i := range 2000 {
			key := fmt.Sprint(prefix, i)
			set(c, key, lru.Entry{Value: []byte(valueOf(key)), Version: 7})
		}
	}
	c.OnEvict(func(key string, e lru.Entry) {
		if evicted[key]++; string(e.Value) != valueOf(key) || e.Version != 7 {
			t.Errorf("%s: %+v", key, e)
		}
	})
	set(c, "a0", lru.Entry{Value: []byte("replaced")})
	fill("a")
	for i := range 2000 {
		key := fmt.Sprint("a", i)
		if _, held := get(c, key); held == (evicted[key] == 1) {
			t.Fatalf("%s is held: %v, and was evicted %d times", key, held, evicted[key])
		}
	}
	before := len(evicted)
	c.OnEvict(nil)
	if fill("b"); before == 0 || len(evicted) != before {
		t.Errorf("%d entries were reported, and %d more after OnEvict(nil)", before, len(evicted)-before)
	}
}
