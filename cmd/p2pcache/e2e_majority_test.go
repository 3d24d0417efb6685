package main_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
)

var (
	isReady     = reply{http.StatusOK, "ready\n"}
	hasNoQuorum = reply{http.StatusServiceUnavailable, "no-quorum\n"}
)

// serveThree starts a cluster of three, with a static list or with gossip.
func serveThree(t *testing.T, isStatic bool, args ...string) (members []*process) {
	t.Helper()
	addrs := freePorts(t, 3)
	for _, addr := range addrs {
		own := []string{"--listen", freePorts(t, 1)[0], "--gossip", addr, "--join", strings.Join(addrs, ",")}
		if isStatic {
			own = []string{"--listen", addr, "--peers", strings.Join(addrs, ",")}
		}
		members = append(members, serve(t, slices.Concat(own, args)...))
	}
	for _, p := range members {
		p.awaitLease(3)
	}
	return members
}

// view returns what "members --json" shows of the process's view.
func (p *process) view() pages.View {
	p.t.Helper()
	var doc struct{ View pages.View }
	r := p2p("", "members", "--json", "--server", p.listen)
	if err := json.Unmarshal([]byte(r.out), &doc); err != nil {
		p.t.Fatalf("%v: %s%s", err, r.out, r.err)
	}
	return doc.View
}

// awaitLease waits until the process serves in a view with a number of members.
func (p *process) awaitLease(members int) {
	p.t.Helper()
	eventually(p.t, waitTimeout, p.name+" has a lease", func() bool {
		v := p.view()
		return v.HasLease && len(v.Members) == members
	})
}

func (p *process) awaitStrictProbe(want reply) {
	p.t.Helper()
	eventually(p.t, waitTimeout, "the strict probe says "+want.body, func() bool {
		return p.ask(http.MethodGet, "/readyz?strict", "") == want
	})
}

// isolateFirst pauses the other members, which is no evidence of their death.
func isolateFirst(t *testing.T, members []*process) {
	t.Helper()
	for _, p := range members[1:] {
		p.signal(syscall.SIGSTOP)
	}
	eventually(t, waitTimeout, "the first waits for the others", func() bool { return len(members[0].view().WaitingFor) == 2 })
}

func TestForgetEndsTheWaitForAMajority(t *testing.T) {
	t.Parallel()
	for name, isStatic := range map[string]bool{"gossip": false, "peers": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := serveThree(t, isStatic, "--group", "g=1MiB", "--origin", "none")
			first := members[0]
			isolateFirst(t, members)
			first.want("/readyz", isReady)
			first.want("/readyz?strict", hasNoQuorum)
			for _, command := range []string{"members", "stats"} {
				r := p2p("", command, "--server", first.listen)
				for _, want := range []string{"has 3 members, and its leader is", "has no majority, and is waiting for", "members forget NAME"} {
					if r.code != 0 || !strings.Contains(r.out+r.err, want) {
						t.Errorf("%s exits with %d, and must say %q:\n%s%s", command, r.code, want, r.out, r.err)
					}
				}
			}
			for _, p := range members[1:] {
				if got := first.ask(http.MethodPut, value("g", "k"), "v"); !strings.Contains(got.body, "no quorum") {
					t.Errorf("PUT gives %v before %s is forgotten", got, p.name)
				}
				if r := p2p("", "members", "forget", p.name, "--server", first.listen); r.code != 0 {
					t.Errorf("forget exits with %d: %s", r.code, r.err)
				}
			}
			first.awaitLease(1)
			first.want("/readyz?strict", isReady)
			first.ask(http.MethodPut, value("g", "k"), "v")
			first.want(value("g", "k"), reply{http.StatusOK, "v"})
		})
	}
}

func TestAMinorityWithOriginsReadsThroughAndStaysReady(t *testing.T) {
	t.Parallel()
	members := serveThree(t, false)
	isolateFirst(t, members)
	members[0].want("/readyz?strict", isReady)
	members[0].want(value("scores", "Tom"), reply{http.StatusOK, "630"})
}

func TestMinMembersOfOneLetsAMinorityFoundACluster(t *testing.T) {
	t.Parallel()
	members := serveThree(t, true, "--min-members", "1")
	for _, p := range members[1:] {
		p.signal(syscall.SIGSTOP)
	}
	members[0].awaitLease(1)
}

func TestMinMembersIsAFloorOfAStaticList(t *testing.T) {
	t.Parallel()
	members := serveThree(t, true, "--min-members", "3")
	members[2].terminate()
	members[0].awaitStrictProbe(hasNoQuorum)
}

// A rollout may start the second member only once the first is ready.
func TestAStaticMemberWithoutMostPeersAcknowledgesNothingAndBecomesReady(t *testing.T) {
	t.Parallel()
	addrs := freePorts(t, 3)
	p := serve(t, "--listen", addrs[0], "--peers", strings.Join(addrs, ","), "--group", "g=1MiB", "--origin", "none")
	if got := p.ask(http.MethodPut, value("g", "k"), "v"); !strings.Contains(got.body, "2 of 3 seeds do not answer") {
		t.Errorf("PUT gives %v", got)
	}
	p.want("/readyz", isReady)
	p.awaitStrictProbe(isReady)
}

func TestAPutJustAfterTheReadyLineWorks(t *testing.T) {
	t.Parallel()
	addrs := freePorts(t, 5)
	group := []string{"--group", "g=1MiB", "--origin", "none"}
	for _, args := range [][]string{
		{"--listen", addrs[3], "--gossip", addrs[0]},
		{"--join", addrs[0]},
		{"--listen", addrs[4], "--gossip", addrs[1], "--join", addrs[1]},
		{"--listen", addrs[2], "--peers", addrs[2]},
		{"--gossip", "off"},
	} {
		if got := serve(t, slices.Concat(group, args)...).ask(http.MethodPut, value("g", "k"), "v"); got.code != http.StatusNoContent {
			t.Errorf("with %q, PUT gives %v", args, got)
		}
	}
}
