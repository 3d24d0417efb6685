package nodeadmin_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
)

func TestALoginIsOfferedOnlyWhereItCanSucceed(t *testing.T) {
	secret := []byte("one secret of the cluster")
	both := nodeadmin.Handler(start(t, node.Config{Secret: secret, ClientToken: "t0ken"}))
	onlyToken := nodeadmin.Handler(start(t, node.Config{ClientToken: "t0ken"}))
	onlySecret := nodeadmin.Handler(start(t, node.Config{RequireAuth: true, Secret: secret}))
	const here, browser = "127.0.0.1:4711", "text/html,*/*"
	for name, c := range map[string]struct {
		handler    http.Handler
		from, host string
		offered    bool
	}{
		"a secret and a token": {both, here, "localhost:8080", true},
		"only a token":         {onlyToken, here, "localhost:8080", true},
		"only a secret":        {onlySecret, here, "localhost:8080", false},
		"another machine":      {both, "192.0.2.1:4711", "localhost:8080", false},
		"another site's name":  {both, here, "site.example:8080", false},
	} {
		get := func(accept, password string) *httptest.ResponseRecorder {
			r, w := httptest.NewRequest(http.MethodGet, "http://"+c.host+"/", nil), httptest.NewRecorder()
			r.RemoteAddr = c.from
			r.Header.Set("Accept", accept)
			r.SetBasicAuth("anybody", password)
			c.handler.ServeHTTP(w, r)
			return w
		}
		challenges := get(browser, "wrong").Header().Values("WWW-Authenticate")
		if offered := slices.Contains(challenges, access.LoginChallenge); offered != c.offered {
			t.Errorf("%s: challenges %q", name, challenges)
		}
		if code := get(browser, "t0ken").Code; (code == http.StatusOK) != c.offered {
			t.Errorf("%s: status %d with the token as the password", name, code)
		}
		needsHint := c.from != here || c.host != "localhost:8080"
		if text := get(browser, "t0ken").Body.String(); strings.Contains(text, "only at localhost") != needsHint {
			t.Errorf("%s: the page says %q", name, text)
		}
		challenges = get("*/*", "wrong").Header().Values("WWW-Authenticate")
		if len(challenges) != 1 || strings.HasPrefix(challenges[0], "Basic") {
			t.Errorf("%s: challenges %q for a program", name, challenges)
		}
	}
}
