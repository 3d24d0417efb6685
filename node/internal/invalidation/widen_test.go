package invalidation_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/invalidation"
)

func TestCoverIsNotWidenedByOneOddKey(t *testing.T) {
	keys := []string{"category/tea"}
	for id := range 1000 {
		keys = append(keys, fmt.Sprint("product/", id))
	}
	if got, want := invalidation.Cover(keys, 8), []string{"category/tea", "product/"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzFewPrefixesCoverAllKeys(f *testing.F) {
	f.Add("a,ab,ab,b,,ba,bb,c", uint8(3))
	f.Add("aa,ab,ba,bb,bc", uint8(4))
	f.Fuzz(func(t *testing.T, list string, more uint8) {
		keys, most := strings.Split(list, ","), 1+int(more)
		prefixes := invalidation.Cover(keys, most)
		for _, key := range keys {
			isCovered := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
			if !isCovered || len(prefixes) > most {
				t.Fatalf("the prefixes of %q are %q, want at most %d", keys, prefixes, most)
			}
		}
	})
}
