package main_test

import (
	"net/http"
	"strings"
	"testing"
)

// A StatefulSet starts each pod once the last one is ready.
func TestAMemberWithoutAQuorumIsReadyAndShowsItsState(t *testing.T) {
	t.Parallel()
	args := []string{slowSuspicion, "--min-members", "2", "--snapshot-dir"}
	first := serve(t, append(args, t.TempDir())...)
	awaitStrictProbe := func(want reply) {
		t.Helper()
		eventually(t, waitTimeout, "the strict probe says "+want.body, func() bool {
			return first.ask(http.MethodGet, "/readyz?strict", "") == want
		})
	}
	wantNoQuorum := func() {
		t.Helper()
		eventually(t, waitTimeout, "the quorum is lost", func() bool { return first.metric("p2pcache_quorum_lost") == "1" })
		for _, path := range []string{"/healthz", "/readyz", value("scores", "Tom")} {
			if got := first.ask(http.MethodGet, path, ""); got.code != http.StatusOK {
				t.Errorf("%s gives %v", path, got)
			}
		}
		awaitStrictProbe(reply{http.StatusServiceUnavailable, "no-quorum\n"})
		if got := first.ask(http.MethodPut, value("scores", "Tom"), "1"); !strings.Contains(got.body, "no quorum") {
			t.Errorf("PUT gives %v", got)
		}
		r := p2p("", "members", "--server", first.listen)
		if !strings.Contains(r.out, "no-quorum") || !strings.Contains(r.err, "has 1 of the required 2 members") {
			t.Errorf("members says %s%s", r.out, r.err)
		}
		if stats := first.ask(http.MethodGet, "/debug/stats", "").body; !strings.Contains(stats, `"no_quorum"`) {
			t.Errorf("the dashboard is not told: %s", stats)
		}
	}
	wantNoQuorum()

	second := serve(t, append(args, t.TempDir(), "--join", first.gossip)...)
	r := p2p("", "members", "--wait", "--expect", "2", "--server", first.listen)
	if r.code != 0 || !strings.Contains(r.err, "would lose their quorum of 2") {
		t.Errorf("exit %d: %s", r.code, r.err)
	}
	if lost, least := first.metric("p2pcache_quorum_lost"), first.metric("p2pcache_min_members"); lost != "0" || least != "2" {
		t.Errorf("p2pcache_quorum_lost is %q, and p2pcache_min_members is %q", lost, least)
	}
	awaitStrictProbe(reply{http.StatusOK, "ready\n"})

	second.terminate()
	wantNoQuorum()
	first.terminate()
	if logs := first.wholeLog(); strings.Contains(logs, "graceful shutdown did not finish") {
		t.Errorf("the stop has timed out:\n%s", logs)
	}
}

func TestHUPChangesTheQuorumAndKeepsTheValues(t *testing.T) {
	t.Parallel()
	path := file(t, "conf.yaml", "")
	p := serve(t, "--config", path, "--group", "g=1MiB", "--origin", "none", "--max-members", "3")
	p.ask(http.MethodPut, value("g", "k"), "v")
	p.reloadWith(path, "min-members: 2\n", `reloaded=["min-members"]`)
	if got := p.ask(http.MethodGet, value("g", "k"), ""); !strings.Contains(got.body, "no quorum") || p.metric("p2pcache_min_members") != "2" {
		t.Errorf("GET gives %v, and p2pcache_min_members is %s", got, p.metric("p2pcache_min_members"))
	}
	p.reloadWith(path, "min-members: 4\n", "configuration reload failed")
	p.reloadWith(path, "", `needs_restart=[] reloaded=["min-members"]`)
	p.want(value("g", "k"), reply{http.StatusOK, "v"})
}
