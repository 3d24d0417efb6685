package memcached_test

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

// guarded is the configuration of a server whose clients all need the token.
func guarded() memcached.Config {
	return memcached.Config{Cache: newCache(), Tokens: []string{"the token"}, NeedsToken: func(net.Conn) bool { return true }}
}

func login(message string) packet { return packet{op: opSASLIn, key: "PLAIN", value: message} }

func (c *client) logIn() {
	c.t.Helper()
	io.WriteString(c, login("\x00anybody\x00the token").String())
	if got := c.response(); got.status != 0 {
		c.t.Fatalf("%#v", got)
	}
}

func TestTheTokenIsThePassword(t *testing.T) {
	_, addr := start(t, guarded())
	c := dial(t, addr)
	io.WriteString(c, packet{op: opSASLs}.String())
	if got := c.response(); got.value != "PLAIN" {
		t.Errorf("the mechanisms are %#v", got)
	}
	c.logIn()
	if got := c.exchange(packet{op: opSet, key: "a", extras: words(0, 0)}); got[0].status != 0 {
		t.Errorf("%#v", got)
	}
}

func TestWithoutTheTokenAClientCanDoNothing(t *testing.T) {
	cfg := guarded()
	_, addr := start(t, cfg)
	set := packet{op: opSet, key: "a", extras: words(0, 0)}.String()
	for _, first := range []packet{
		{op: opNoop}, {op: opVersion}, {op: opStat}, {op: opFlush}, {op: opGetQ, key: "a"}, {op: opSetQ, key: "a", extras: words(0, 0)},
		login(""), login("the token"), login("\x00a\x00"), login("\x00a\x00the token "), login("\x00the token\x00x"),
		login(strings.Repeat("a", 1000) + "\x00a\x00the token"), {op: opSASLIn, key: "CRAM-MD5", value: "\x00a\x00the token"},
	} {
		dial(t, addr).wantsEnd(first.String()+set, 0x20)
	}
	c := dial(t, addr)
	if io.WriteString(c, "set a 0 0 1\r\nx\r\n"); !strings.HasPrefix(readAll(c), "CLIENT_ERROR unauthenticated") {
		t.Error("a client of the text protocol was not told why it is refused")
	}
	if _, err := cfg.Cache.GetItem(t.Context(), "a"); err == nil {
		t.Error("a value was stored")
	}
}

func readAll(c *client) string {
	text, _ := io.ReadAll(c.replies) // a reset ends the text too
	return string(text)
}

func TestWithoutATokenThereIsNoSASL(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	if got := dial(t, addr).exchange(login("\x00a\x00")); got[0].status != 0x81 {
		t.Errorf("%#v, want an unknown command", got)
	}
}

// Nor do they stay connected.
func TestUnauthenticatedClientsCannotEvictOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := guarded()
		cfg.MaxConns = 2
		p, stop := startPiped(cfg)
		defer stop()
		allowed := p.dial(t)
		allowed.logIn()
		var stranger *client
		for range 5 {
			time.Sleep(time.Second)
			stranger = p.dial(t)
		}
		began := time.Now()
		if readAll(stranger); time.Since(began) != 10*time.Second {
			t.Errorf("a client without the token was disconnected after %v", time.Since(began))
		}
		allowed.exchange(packet{op: opNoop})
	})
}
