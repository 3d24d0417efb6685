package access_test

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/access"
)

func TestAClientsErrorOmitsTheQuery(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer s.Close()
	c := access.NewClient(nil, nil)
	defer c.Close()
	if _, err := c.Get(t.Context(), s.URL, "/", url.Values{"key": {"Zq7"}}); err == nil || strings.Contains(err.Error(), "Zq7") {
		t.Errorf("got %v, want an error without the key", err)
	}
}
