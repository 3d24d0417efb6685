package serve_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
)

func TestTheAdminPortHoldsOnlyUpgradesWhileTheNodeStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started, served := make(chan struct{}), make(chan string, 2)
		h := serve.HoldUpgrades(started, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { served <- r.URL.Path }))
		upgrade := httptest.NewRequest(http.MethodGet, "/_gocache/", nil)
		upgrade.Header.Set("Upgrade", "any")
		go h.ServeHTTP(httptest.NewRecorder(), upgrade)
		synctest.Wait()
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/metrics", nil))
		if first := <-served; first != "/metrics" {
			t.Errorf("%s is served before the start", first)
		}
		close(started)
		<-served
	})
}
