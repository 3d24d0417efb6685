package transport_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport"
)

func TestRefusalNamesMissingCredential(t *testing.T) {
	for name, test := range map[string]struct {
		server transport.ServerConfig
		shown  string
		peer   bool
		want   string
	}{
		"no token":               {transport.ServerConfig{Key: clusterKey, Token: "t"}, "", false, "send the client token"},
		"a wrong token":          {transport.ServerConfig{Key: clusterKey, Token: "t"}, "x", false, "invalid client token"},
		"no token is configured": {transport.ServerConfig{Key: clusterKey}, "x", false, "configure a client token"},
		"a guarded write":        {transport.ServerConfig{GuardWrites: true}, "", false, "configure a client token"},
		"a member":               {transport.ServerConfig{Key: clusterKey, Token: "t"}, "", true, "same secret"},
		"a member behind NAT":    {transport.ServerConfig{GuardWrites: true}, "", true, "same secret"},
	} {
		test.server.Handler = answer(tom)
		addr := serveFrom(t, "192.0.2.9", test.server)
		for _, plain := range []bool{false, true} {
			c := connect(t, transport.ClientConfig{Addr: addr, Token: test.shown, Plain: plain})
			resp := must(t, c, transport.Request{Op: transport.Remove, Group: "g", Key: "k", Peer: test.peer})
			if !strings.Contains(resp.Text, test.want) || strings.Contains(resp.Text, "secret") != test.peer {
				t.Errorf("%s, plain %v: got %q, want %q", name, plain, resp.Text, test.want)
			}
		}
	}
}

func TestAServerWarnsOfAClientWithAnotherKey(t *testing.T) {
	for _, encryption := range []transport.Encryption{transport.EncryptionAuto, transport.EncryptionOff} {
		var log transcript
		cfg := mirror(encryption)
		cfg.Logger = zerolog.New(&log).Level(zerolog.WarnLevel)
		inBubble(t, cfg, func(t *testing.T, c *transport.Client, _ *pipes) {
			c.SetKeys([]byte("another"))
			_, err := c.Do(t.Context(), transport.Request{Group: "g"})
			if !errors.Is(err, transport.ErrUnproven) || strings.Count(err.Error(), "transport:") != 1 {
				t.Errorf("encryption %v: got %v", encryption, err)
			}
			synctest.Wait()
		})
		if log.count("has a different cluster secret") != 1 || log.count("\n") != 1 {
			t.Errorf("encryption %v: the log says %s", encryption, log.bytes)
		}
	}
}

// Members send such requests after each restart of another one.
func TestARequestForThePreviousProcessIsNoWarning(t *testing.T) {
	var log transcript
	addr := serve(t, transport.ServerConfig{
		Handler: answer(tom), Process: func() uint64 { return 2 }, Logger: zerolog.New(&log).Level(zerolog.InfoLevel),
	})
	got := curl(t, addr, "GET", "/_gocache/g/k", "Gocache-Process: 1")
	if !strings.Contains(got.body, "before its restart") || log.count("\n") > 0 {
		t.Errorf("got %q, and %d log lines", got.body, log.count("\n"))
	}
}
