package caller_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/caller"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

func TestBinaryCommandsAreSentOnlyToServersThatHaveThem(t *testing.T) {
	for _, speaks := range []bool{true, false} {
		cfg := onMemcached(t, 1)
		cfg.Servers[0].Binary = speaks
		mix(t, cfg, 500)
		var loud, quiet, text bool
		for _, c := range cfg.History.Calls() {
			switch {
			case c.Outcome != history.OK:
			case !strings.HasPrefix(c.Command, "binary "):
				text = true
			case strings.HasSuffix(c.Command, "q"):
				quiet = true
			default:
				loud = true
			}
		}
		if loud != speaks || quiet != speaks || !text {
			t.Errorf("Binary is %v: sent binary %v, quiet %v, text %v", speaks, loud, quiet, text)
		}
	}
}

func TestTheProbeFindsOutWhetherAServerSpeaksBinary(t *testing.T) {
	if err := caller.ProbeBinary(onMemcached(t, 1).Servers[0].Memcached); err != nil {
		t.Error(err)
	}
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	// The opcode of the noop is a line feed, so an HTTP server refuses it at once.
	if err := caller.ProbeBinary(other.Listener.Addr().String()); err == nil || !strings.Contains(err.Error(), "400") {
		t.Errorf("got %v, want the server's reply", err)
	}
}
