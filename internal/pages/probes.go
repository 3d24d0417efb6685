package pages

import (
	"errors"
	"net/http"

	"github.com/p2pcache/p2pcache/node"
)

const (
	healthPath = "/healthz"
	readyPath  = "/readyz"

	// strictParameter makes readyPath also fail whenever node.Node.Ready does. That is not the
	// default, because a StatefulSet may start a pod only once the last one is ready.
	strictParameter = "strict"
)

// IsProbe reports whether r asks for health or readiness. These pages need no node.
func IsProbe(r *http.Request) bool { return r.URL.Path == healthPath || r.URL.Path == readyPath }

func (p *Pages) addHealth(mux *http.ServeMux) {
	for _, method := range []string{http.MethodGet, http.MethodOptions} { // HAProxy asks with OPTIONS
		mux.HandleFunc(method+" "+healthPath, serveHealth)
		mux.HandleFunc(method+" "+readyPath, p.serveReady)
	}
}

func serveHealth(w http.ResponseWriter, _ *http.Request) { plain(w, "ok\n") }

func (p *Pages) serveReady(w http.ResponseWriter, r *http.Request) {
	if state := p.state(); state != "ready" {
		http.Error(w, state, http.StatusServiceUnavailable)
		return
	}
	if s := p.shown.Load(); s != nil && isStrict(r) {
		if err := s.node.Ready(); err != nil {
			http.Error(w, publicReason(err), http.StatusServiceUnavailable)
			return
		}
	}
	plain(w, "ready\n")
}

func isStrict(r *http.Request) bool {
	query := r.URL.Query()
	value := query.Get(strictParameter)
	return query.Has(strictParameter) && value != "false" && value != "0"
}

// SetReady makes /readyz return 200.
func (p *Pages) SetReady() { p.unready.Store(nil) }

// SetUnready makes /readyz return 503 with the reason, so that no more clients are sent to this
// node.
func (p *Pages) SetUnready(reason string) { p.unready.Store(&reason) }

// state returns the reason why the node is not ready, or "ready".
func (p *Pages) state() string {
	if reason := p.unready.Load(); reason != nil {
		return *reason
	}
	if s := p.shown.Load(); s != nil && isLeaving(s.node.Self()) {
		return "draining"
	}
	return "ready"
}

func isLeaving(m node.Member) bool { return m.Draining && !m.Unreached }

// publicReason returns one word for an error of Node.Ready. Its text may name addresses, which are
// not public.
func publicReason(err error) string {
	var cause interface{ Kind() node.ProblemKind }
	if errors.As(err, &cause) {
		return string(cause.Kind())
	}
	return "not-ready"
}
