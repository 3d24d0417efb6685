package keylist_test

import (
	"context"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keylist"
)

func TestTheFirstSuspectKeysGetAWarning(t *testing.T) {
	for _, c := range []struct {
		list, first string
		null        bool
		count       int
	}{
		{list: "a b\r\nCafé\r\n \r\n"},
		{list: " a\x00\xe9\x00", null: true},
		{list: "a\n\nb\u00a0\n", first: "line 3: ", count: 1},
		{list: strings.Repeat("a\t\n", 9) + strings.Repeat("Caf\xe9\n", 9), first: `line 1: key "a\t" has leading or trailing whitespace`, count: 6},
	} {
		var got []string
		err := keylist.Run(t.Context(), keylist.Config{
			Keys: strings.NewReader(c.list), Null: c.null, Callers: 1,
			Do: func(context.Context, string) error { return nil }, Warn: func(m string) { got = append(got, m) },
		}, new(keylist.Progress))
		if err != nil || len(got) != c.count || !strings.HasPrefix(strings.Join(got, ""), c.first) {
			t.Errorf("%q: warnings %q, error %v", c.list, got, err)
		}
	}
}
