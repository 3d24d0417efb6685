package memcached_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

func setOf(key, value string) string {
	return fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)
}

func TestALoginLetsAClientInAndBecomesNoItem(t *testing.T) {
	for _, cfg := range []memcached.Config{guarded(), {Tokens: []string{"the token"}}} {
		_, addr := start(t, cfg)
		for login, reply := range map[string]string{
			setOf("a", "app the token"):                          "STORED\r\n",
			setOf("a", " the token"):                             "STORED\r\n",
			"set a 5 60 13 noreply\r\napp the token\r\n":         "",
			"ms a 13 q\r\napp the token\r\n":                     "",
			"version\r\nms a 13 c F0 T0 MS\r\napp the token\r\n": "VERSION 1.6.18\r\nHD c0\r\n",
		} {
			c := dial(t, addr)
			c.wants(login+"get a\r\n", reply+"END\r\n")
			c.wants(login+"get a\r\n", reply+"END\r\n") // as on a connection from a pool
			c.wants(setOf("b", "app not token")+"get b\r\n", "STORED\r\nVALUE b 0 13\r\napp not token\r\nEND\r\n")
		}
	}
}

func TestWithoutALoginATextClientCanDoNothing(t *testing.T) {
	cfg := guarded()
	_, addr := start(t, cfg)
	owner, login := dial(t, addr), setOf("a", "app the token")
	owner.wants(login+setOf("a", "kept"), "STORED\r\nSTORED\r\n")
	for _, first := range []string{
		"get a\r\n", "mg a v\r\n", "delete a\r\n", "flush_all\r\n", "stats\r\n", "mn\r\n", "\r\n", "set a\r\n", "ms a\r\n",
		setOf("a", ""), setOf("a", "app "), setOf("a", "the token"), setOf("a", "app the toke"), setOf("a", "app the token "),
		"set a 0 0 9 noreply\r\napp wrong\r\n", "ms a 9 q\r\napp wrong\r\n", "set a 0 0 13\r\napp the tokenxx",
		"add a 0 0 13\r\napp the token\r\n", "set a 0 0 -1\r\n", "set a 0 0 2000000000\r\n", "ms a 13 !\r\napp the token\r\n",
	} {
		c := dial(t, addr)
		io.WriteString(c, first+login+"flush_all\r\n")
		if got := readAll(c); !strings.HasPrefix(got, "CLIENT_ERROR ") || strings.Count(got, "\n") != 1 {
			t.Errorf("%q was answered with %q, want one error and the end", first, got)
		}
	}
	owner.wants("get a\r\n", "VALUE a 0 4\r\nkept\r\nEND\r\n")
}

func TestOnlyALoginKeepsATextClientConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(guarded())
		defer stop()
		allowed, stranger, began := p.dial(t), p.dial(t), time.Now()
		allowed.wants(setOf("a", "app the token"), "STORED\r\n")
		stranger.wants("version\r\n", "VERSION 1.6.18\r\n")
		if readAll(stranger); time.Since(began) != 10*time.Second {
			t.Errorf("a client without the token was disconnected after %v", time.Since(began))
		}
		time.Sleep(time.Hour)
		allowed.wants("mn\r\n", "MN\r\n")
	})
}
