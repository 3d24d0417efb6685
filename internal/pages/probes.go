package pages

import (
	"net/http"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

const (
	healthPath = "/healthz"
	readyPath  = "/readyz"

	// strictParameter makes readyPath fail also for a member that is cut off from its cluster. That
	// is not the default, because a StatefulSet may start a pod only once the last one is ready.
	strictParameter = "strict"

	// isolationMaxAge bounds the cost of strict probes. Everybody may send them, and the statistics
	// of thousands of groups are expensive.
	isolationMaxAge = time.Second
)

// IsProbe reports whether r asks for health or readiness. These pages need no node.
func IsProbe(r *http.Request) bool { return r.URL.Path == healthPath || r.URL.Path == readyPath }

func (p *Pages) addHealth(muxes ...*http.ServeMux) {
	for _, mux := range muxes {
		for _, method := range []string{http.MethodGet, http.MethodOptions} { // HAProxy asks with OPTIONS
			mux.HandleFunc(method+" "+healthPath, serveHealth)
			mux.HandleFunc(method+" "+readyPath, p.serveReady)
		}
	}
}

func serveHealth(w http.ResponseWriter, _ *http.Request) { plain(w, "ok\n") }

func (p *Pages) serveReady(w http.ResponseWriter, r *http.Request) {
	if state := p.state(); state != "ready" {
		http.Error(w, state, http.StatusServiceUnavailable)
		return
	}
	if s := p.shown.Load(); s != nil && isStrict(r) {
		// The problem's message may name addresses, which are not public.
		if kind := s.isolation.check(s.node); kind != "" {
			http.Error(w, string(kind), http.StatusServiceUnavailable)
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

// isolation remembers whether a member is cut off from its cluster. The zero value is ready to use.
type isolation struct {
	mu        sync.Mutex // guards following; concurrent probes wait for one check
	kind      node.ProblemKind
	checkedAt time.Time
}

// check returns the kind of the problem that isolates n, or "".
func (i *isolation) check(n Node) node.ProblemKind {
	i.mu.Lock()
	defer i.mu.Unlock()
	if time.Since(i.checkedAt) >= isolationMaxAge {
		i.kind = isolatingKind(n.Stats().Problems)
		i.checkedAt = time.Now()
	}
	return i.kind
}

// isolatingKind ignores problems such as a failing origin. All members would fail their probes at
// once, although they can still serve hits. It also ignores warnings, so the last survivor of a
// cluster stays ready.
func isolatingKind(problems []node.Problem) node.ProblemKind {
	for _, p := range problems {
		if p.Critical && isolatingKinds[p.Kind] {
			return p.Kind
		}
	}
	return ""
}

var isolatingKinds = map[node.ProblemKind]bool{
	node.ProblemNotJoined:   true,
	node.ProblemNoQuorum:    true,
	node.ProblemUnreachable: true,
	node.ProblemAddressLost: true,
}
