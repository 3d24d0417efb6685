package pages_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/pages/command"
	"github.com/p2pcache/p2pcache/node"
)

// fake is a node in a fixed cluster of two members, with the group scores.
type fake struct{ peer string }

var (
	one = node.Member{Name: "node1", HTTPAddr: "127.0.0.1:9999", GossipAddr: "127.0.0.1:7946", Zone: "a", Weight: 1}
	two = node.Member{Name: "node2", HTTPAddr: "127.0.0.1:10000", Weight: 2, Draining: true}
)

func (fake) Self() node.Member      { return one }
func (fake) TLS() *tls.Config       { return nil }
func (fake) Members() []node.Member { return []node.Member{one, two} }

func (fake) Lost() []node.LostMember {
	return []node.LostMember{{Name: "node3", Addr: "127.0.0.1:10001", Since: time.Unix(1e9, 1_234_567), Reason: "connection refused"}}
}

func (fake) MostRequested(int) ([]hook.KeyGets, time.Duration) {
	return []hook.KeyGets{{Group: "scores", Key: "Tom", Gets: 5}, {Group: "scores", Key: "T/m&\xff", Gets: 3}}, 90 * time.Second
}

func (fake) Largest(int) []hook.KeySize {
	return []hook.KeySize{{Group: "scores", Key: "<Ann>", Bytes: 90}}
}

func (fake) Owners(group, key string, n int) []node.Member {
	if group != "scores" || key != "T/m&\xff" {
		return nil
	}
	return []node.Member{two, one}[:n]
}

func (fake) Arcs(points int) []string {
	owners := make([]string, points)
	for i := range owners {
		owners[i] = one.Name
	}
	return owners
}

func (fake) ForgetLost(string) bool              { return false }
func (fake) RestoreWithout(string) bool          { return false }
func (fake) GroupSettings() []hook.GroupSettings { return nil }

func (fake) Position(string, string) float64 { return 0.25 }

func (fake) Ready() error { return nil }

func (fake) Handler() http.Handler { return http.NotFoundHandler() }

func (fake) IsLocal(r *http.Request) (bool, error) {
	return strings.HasPrefix(r.RemoteAddr, "127."), nil
}

func (fake) CheckClient(*http.Request) error { return nil }
func (fake) MayBeMember(*http.Request) bool  { return false }

func (fake) Group(name string) (*node.Group, bool) { return nil, name == "scores" }

func (f fake) Stats() node.Stats {
	s := node.Stats{
		Members: 2, RingHash: 1<<53 - 1,
		Problems: []node.Problem{
			{Kind: node.ProblemOriginFailing, Critical: true, Subject: "scores"}, {Kind: node.ProblemOriginFailing, Critical: true},
			{Kind: node.ProblemReloadFailed}, {Kind: "queue-full"}, {Kind: "free text: \xff"},
		},
		Encryption: node.EncryptionStats{
			By: "secret", Unencrypted: []node.UnencryptedLink{{Member: f.peer}, {Member: "node3", Refused: true}},
		},
		Incomplete: "hands over entries",
		Certificates: []node.CertificateStats{
			{Kind: "leaf", NotAfter: time.Unix(2000, 0)},
			{Kind: "intermediate", NotAfter: time.Unix(4000, 0), Expiring: true}, {Kind: "intermediate", NotAfter: time.Unix(3000, 0)},
		},
		Groups: []node.GroupStats{{
			Name:   "scores",
			Gets:   map[node.Source]uint64{node.SourceLocal: 5, node.SourcePeer: 3},
			Misses: map[node.MissCause]uint64{node.MissFirstUse: 2, node.MissLostTag: 1},

			FailedGets: map[node.FailureCause]uint64{node.FailureBehind: 12, node.FailureOther: 0},

			Served: 4, OriginLoads: 2, OriginErrors: 1, Evictions: 6,
			PeerRequests: []node.PeerRequests{{Peer: f.peer, Code: "ok", Count: 3}, {Peer: f.peer, Code: "unreachable", Count: 1}},
			MaxBytes:     1000,
			Owned:        node.Holding{Entries: 7, Bytes: 700},
			Hot:          node.Holding{Entries: 1, Bytes: 90},
			GetSeconds: map[node.Source]node.Histogram{node.SourceLocal: {
				Count: 3, Sum: 30 * time.Microsecond,
				Buckets: []node.Bucket{{UpTo: 10 * time.Microsecond, Count: 2}, {UpTo: time.Millisecond, Count: 3}},
			}},
			OriginLoadSeconds: node.Histogram{Count: 2, Sum: 3 * time.Second, Buckets: []node.Bucket{{UpTo: time.Second, Count: 1}}},

			Snapshot: node.SnapshotStatus{
				State: node.SnapshotWaiting, Since: time.Now().Add(-time.Hour), Entries: 40, WaitingFor: []string{f.peer},
			},

			Writes: 9, WriteErrors: 2, Revocations: 11, LeaseWaits: 3,
			WriteSeconds: node.Histogram{
				Count: 9, Sum: 4 * time.Second, Buckets: []node.Bucket{{UpTo: time.Second, Count: 8}},
			},
		}},
	}
	hook.Set(&s, hook.Stats{
		GossipRefused: hook.GossipRefused{Strangers: 5, Invalid: 1, NameTaken: 2, Excessive: 3},
		View:          hook.View{Number: 7, Leader: "node1", Members: []string{"node1", "node2"}, HasLease: true},
		SlowWrites: []hook.SlowWrites{{
			Member: f.peer, Count: 2, Longest: 1500 * time.Millisecond, Last: time.Now(), Reason: "it owns the key",
		}},
	})
	hook.Edit(&s.Groups[0]).Downloads = &hook.DownloadStats{Bytes: 5000, Failures: 1}
	hook.AddDatabase(&s, hook.DatabaseStats{Name: "shop", Lag: 250 * time.Millisecond, MaxLag: 15 * time.Second, Resets: 2})
	hook.AddSQLCache(&s, hook.SQLCacheStats{
		Group: "sql", SQLCounts: hook.SQLCounts{Hits: 90, Misses: 6, Passed: 4, Saved: 1500 * time.Millisecond},
		Uncached:     map[string]uint64{"transaction": 4, "too-large": 1},
		EqualResults: 7, Races: 2, WrongResults: 1, UnconfirmedWrites: 3, IsBypassing: true,
	})
	return s
}

// shown returns pages that show a fake node.
func shown(t testing.TB) *pages.Pages { return show(t, pages.Config{}, fake{peer: "node2"}) }

// show returns pages that show n until the test ends.
func show(t testing.TB, cfg pages.Config, n pages.Node) *pages.Pages {
	p := pages.New(cfg)
	p.Show(n, zerolog.Nop())
	t.Cleanup(p.Close)
	return p
}

// showExtended is show with the pages of the command.
func showExtended(t testing.TB, cfg pages.Config, n pages.Node) *pages.Pages {
	p := pages.New(cfg)
	command.Extend(p)
	p.Show(n, zerolog.Nop())
	t.Cleanup(p.Close)
	return p
}

// ask returns the answer of the pages to a request.
func ask(p http.Handler, method, target string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, httptest.NewRequest(method, target, nil))
	return w
}

func Example() {
	p := pages.New(pages.Config{})
	defer p.Close()
	fmt.Println(ask(p, http.MethodGet, "/readyz").Code)
	p.Show(fake{}, zerolog.Nop())
	p.SetReady()
	fmt.Println(ask(p, http.MethodGet, "/readyz").Code)
	// Output:
	// 503
	// 200
}

func TestOnlyHealthIsAvailableUntilTheNodeIsShown(t *testing.T) {
	for _, h := range []http.Handler{pages.New(pages.Config{}), pages.New(pages.Config{}).Operator()} {
		if w := ask(h, http.MethodGet, "/healthz"); w.Code != http.StatusOK {
			t.Errorf("/healthz: %d %q, want 200", w.Code, w.Body)
		}
	}
	for _, path := range []string{"/", "/readyz", "/metrics", "/debug/ring", "/debug/cluster", "/other"} {
		w := ask(pages.New(pages.Config{}), http.MethodGet, path)
		if w.Code != http.StatusServiceUnavailable || w.Body.String() != "starting\n" {
			t.Errorf("%s: %d %q, want 503 starting", path, w.Code, w.Body)
		}
	}
}

func TestReadinessFollowsNodeLifecycle(t *testing.T) {
	p := shown(t)
	want := func(code int, body string) {
		t.Helper()
		if w := ask(p, http.MethodGet, "/readyz"); w.Code != code || w.Body.String() != body {
			t.Errorf("/readyz: %d %q, want %d %q", w.Code, w.Body, code, body)
		}
		if w := ask(p, http.MethodGet, "/healthz"); w.Code != http.StatusOK || w.Body.String() != "ok\n" {
			t.Errorf("/healthz: %d %q, want 200 ok whether ready or not", w.Code, w.Body)
		}
	}
	want(http.StatusServiceUnavailable, "starting\n")
	p.SetReady()
	want(http.StatusOK, "ready\n")
	p.SetUnready("draining")
	want(http.StatusServiceUnavailable, "draining\n")
}

// leaving is a node that hands over what it holds.
type leaving struct{ fake }

func (leaving) Self() node.Member { return two }

func TestANodeThatLeavesIsNotReady(t *testing.T) {
	p := show(t, pages.Config{}, leaving{})
	p.SetReady()
	if w := ask(p, http.MethodGet, "/readyz"); w.Code != http.StatusServiceUnavailable || w.Body.String() != "draining\n" {
		t.Errorf("/readyz: %d %q, want 503 draining", w.Code, w.Body)
	}
}

func TestTheIndexNamesTheNodeAndThePages(t *testing.T) {
	w := ask(shown(t), http.MethodGet, "/")
	for _, want := range []string{"node1", "/_gocache/", "/metrics", "/healthz", "/readyz", "/debug/ring", "/debug/key", "/debug/cluster"} {
		if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), want) {
			t.Errorf("/: %d %q, want 200 and %q in it", w.Code, w.Body, want)
		}
	}
	if got := w.Header().Get("Content-Type"); got != "text/plain; charset=utf-8" {
		t.Errorf("the index is %s, want plain text", got)
	}
}

func TestOtherPathsAreNotFound(t *testing.T) {
	for _, path := range []string{"/x", "/metrics/", "/debug", "/debug/pprof/", "/healthz/x"} {
		if w := ask(shown(t), http.MethodGet, path); w.Code != http.StatusNotFound {
			t.Errorf("%s: %d, want 404", path, w.Code)
		}
	}
}

func TestPagesAreReadOnly(t *testing.T) {
	for path, allowed := range map[string]string{
		"/": "GET, HEAD", "/healthz": "GET, HEAD, OPTIONS", "/readyz": "GET, HEAD, OPTIONS", "/metrics": "GET, HEAD", "/debug/ring": "GET, HEAD",
	} {
		for _, method := range []string{http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions} {
			w := ask(shown(t), method, path)
			if method == http.MethodOptions && strings.Contains(allowed, method) {
				if want := ask(shown(t), http.MethodGet, path); w.Code != want.Code || w.Body.String() != want.Body.String() {
					t.Errorf("OPTIONS %s: %d, want %d as for GET", path, w.Code, want.Code)
				}
			} else if w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != allowed {
				t.Errorf("%s %s: %d, allowed %q; want 405 and %s", method, path, w.Code, w.Header().Get("Allow"), allowed)
			}
		}
		want := ask(shown(t), http.MethodGet, path).Code
		if w := ask(shown(t), http.MethodHead, path); w.Code != want {
			t.Errorf("HEAD %s: %d, want %d as GET", path, w.Code, want)
		}
	}
}
