package variables_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
)

func TestAVariableIsFilledInOnce(t *testing.T) {
	t.Setenv("A", "${B}\n")
	t.Setenv("B", "b")
	for text, want := range map[string]string{"${A}-${B}": "${B}-b", "$B$${B}": "$B$b", "${$}{B}": "${B}"} {
		if got, _, err := variables.Expand(text); got != want || err != nil {
			t.Errorf("%q is %q, error %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"${P2P_UNSET}", "${B", "${}", "${B:-x}"} {
		if got, _, err := variables.Expand(text); err == nil {
			t.Errorf("%q is %q, want an error", text, got)
		}
	}
}

func TestThePartsOfAURLAreHidden(t *testing.T) {
	used := variables.Used{"URL": "https://h/hunter 2/{key}"}
	if got, want := used.Hide(`Get "https://h/hunter%202/k"`), `Get "https://h/${URL}/k"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
