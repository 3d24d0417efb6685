package pages_test

import (
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
)

type withReadiness struct {
	fake
	err error
}

func (n withReadiness) Ready() error { return n.err }

func TestStrictReadinessAsksTheNodeAndShowsNoAddress(t *testing.T) {
	const ready = "200 ready\n"
	for err, strict := range map[error]string{nil: ready, errors.New("10.0.0.1 is silent"): "503 not-ready\n"} {
		p := show(t, pages.Config{}, withReadiness{err: err})
		p.SetReady()
		for query, want := range map[string]string{"": ready, "?strict=false": ready, "?strict": strict, "?strict=true": strict} {
			w := ask(p, http.MethodGet, "/readyz"+query)
			if got := fmt.Sprint(w.Code, " ", w.Body); got != want {
				t.Errorf("/readyz%s with the error %v: got %q, want %q", query, err, got, want)
			}
		}
	}
}
