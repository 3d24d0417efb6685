package access_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/internal/access"
)

func TestOnlyAWholeTokenMatches(t *testing.T) {
	tokens := access.Tokens{"old", "new"}
	for shown, want := range map[string]string{"old": "old", "new": "new", "": "", "ol": "", "old\nnew": "", "NEW": ""} {
		if got := tokens.Match(shown); got != want {
			t.Errorf("%q matches %q, want %q", shown, got, want)
		}
	}
}
