package origin_test

import (
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

func TestNotFoundReplacesTheUsualStatuses(t *testing.T) {
	for code, want := range map[int]bool{403: true, 404: true, 410: false, 401: false} {
		load := configured(t, origin.Config{Spec: service(t, status(code)).URL + "/{key}", NotFound: []int{403, 404}})
		if _, err := load(t.Context(), "k"); err == nil || errors.Is(err, node.ErrNotFound) != want {
			t.Errorf("status %d: got %v; not found should be %v", code, err, want)
		}
	}
}

func TestSlashesAreKeptOnlyIfAsked(t *testing.T) {
	s := service(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.RequestURI) })
	for slashes, want := range map[string]string{"": "/p/a%2Fb%20%252F", "encode": "/p/a%2Fb%20%252F", "keep": "/p/a/b%20%252F"} {
		wantData(t, configured(t, origin.Config{Spec: s.URL + "/p/{key}", Slashes: slashes}), "a/b %2F", want)
	}
	// The key's last slash would make a segment of the dots after it.
	if got, err := origin.URLOf(origin.Config{Spec: "http://h/p/{key}../x", Slashes: "keep"}, "g", "a/"); got != "" || err != nil {
		t.Errorf("got %q, %v; want that the key is refused", got, err)
	}
}
