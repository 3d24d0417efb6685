package pages

import (
	"net/http"
	"strings"

	"github.com/p2pcache/p2pcache/internal/access"
)

// forOperators is guarded for a page to which the client token gives no access. The request must be
// one that is allowed without its token. Browsers are refused, so that no web page can send it. If
// members ask each other for the page, ofMembers is true.
func (p *Pages) forOperators(page http.HandlerFunc, ofMembers bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" {
			http.Error(w, "this endpoint does not accept requests from browsers; use the p2pcache command", http.StatusForbidden)
			return
		}
		bare := r.Clone(r.Context())
		if scheme, _, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
			bare.Header.Del("Authorization")
		}
		_, err := p.check(bare)
		if err == nil || ofMembers && p.cfg.Keys == nil && p.shown.Load().node.MayBeMember(bare) {
			p.cfg.Keys.Answer(w, bare, page)
			return
		}
		w.Header().Set("WWW-Authenticate", access.Challenge)
		http.Error(w, "this endpoint is for operators, and does not accept the client token; an operator can run p2pcache with "+
			"--secret-file and a synchronized clock, or on the member's host unless the member has --require-auth", http.StatusUnauthorized)
	})
}
