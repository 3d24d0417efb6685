package pages

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/p2pcache/p2pcache/internal/access"
)

// A browser on this machine logs in with the client token as its password. The node checks the
// password, because the dashboard also sends requests to /_gocache/, which bypass this package.

// offerLogin prepares the refusal of r for a browser that lacks the token, and returns the reason
// to show. The dashboard's own requests never ask for the password: they time out and repeat faster
// than a user can type.
func (p *Pages) offerLogin(w http.ResponseWriter, r *http.Request, reason error) error {
	ofToken := p.shown.Load().node.CheckClient(r)
	isWrong := errors.Is(ofToken, access.ErrWrongLogin)
	if isWrong {
		reason = ofToken
	}
	if !wantsHTML(r) || (!isWrong && !errors.Is(ofToken, access.ErrNoToken)) {
		return reason
	}
	if !access.MayLogIn(r) {
		return fmt.Errorf("%w; a browser can log in only at localhost, for example through kubectl port-forward or ssh -L", reason)
	}
	// It comes first, because some browsers stop at a scheme that they do not know.
	w.Header().Set("WWW-Authenticate", access.LoginChallenge)
	return fmt.Errorf("%w\n\nTo log in, reload the page, and enter any user name, and the client token as the password", reason)
}

func wantsHTML(r *http.Request) bool { return strings.Contains(r.Header.Get("Accept"), "text/html") }

// allowLinks lets a link on another site open a page as if the user had typed its address. That is
// safe only for a page that has no effect, whatever its URL.
func allowLinks(page http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Sec-Fetch-Dest") == "document" {
			r = r.Clone(r.Context())
			r.Header.Set("Sec-Fetch-Site", "none")
		}
		page.ServeHTTP(w, r)
	})
}

// guardedWithoutLogin is guarded for a page that a browser's login does not open.
func (p *Pages) guardedWithoutLogin(page http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if challenge, err := p.check(withoutCredentials(r, "Basic")); err != nil {
			refuse(w, challenge, err)
			return
		}
		p.cfg.Keys.Answer(w, r, page)
	})
}

// withoutCredentials returns a copy of r that has no Authorization header of the given schemes.
func withoutCredentials(r *http.Request, schemes ...string) *http.Request {
	bare := r.Clone(r.Context())
	given, _, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	for _, scheme := range schemes {
		if strings.EqualFold(given, scheme) {
			bare.Header.Del("Authorization")
		}
	}
	return bare
}
