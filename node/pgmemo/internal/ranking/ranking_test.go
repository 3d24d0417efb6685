package ranking_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/ranking"
)

func TestListIsReusedForHundredTimesItsCost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var list ranking.List[int]
		calls := 0
		rank := func() []int {
			time.Sleep(time.Second)
			calls++
			return []int{calls}
		}
		list.Get(rank)[0] = -1
		time.Sleep(98 * time.Second)
		if got := list.Get(rank)[0]; got != 1 {
			t.Errorf("got %d, want the first list", got)
		}
		time.Sleep(time.Second)
		if got := list.Get(rank)[0]; got != 2 {
			t.Errorf("got %d, want a new list", got)
		}
	})
}

func TestAnExcerptKeepsBothEndsAndIsValidUTF8(t *testing.T) {
	got := ranking.ExcerptOf("SELECT " + strings.Repeat("é", 5000) + " FROM t").String()
	hasEnds := strings.HasPrefix(got, "SELECT é") && strings.HasSuffix(got, "é FROM t")
	if !hasEnds || len(got) > 2010 || !utf8.ValidString(got) {
		t.Errorf("got %d bytes: %q", len(got), got)
	}
}
