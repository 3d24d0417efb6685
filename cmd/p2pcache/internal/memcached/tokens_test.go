package memcached_test

import (
	"io"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

func TestOnlyTheClientsOfARemovedTokenAreDisconnected(t *testing.T) {
	s, addr := start(t, guarded())
	old, oldBinary, moved := dial(t, addr), dial(t, addr), dial(t, addr)
	old.wants(setOf("a", "app the token"), "STORED\r\n")
	moved.wants(setOf("a", "app the token"), "STORED\r\n")
	oldBinary.logIn()

	s.SetTokens([]string{"the token", "a longer token"})
	fresh, freshBinary := dial(t, addr), dial(t, addr)
	fresh.wants(setOf("a", "app a longer token"), "STORED\r\n")
	moved.wants(setOf("a", "app a longer token"), "STORED\r\n")
	io.WriteString(freshBinary, login("\x00app\x00a longer token").String())
	if got := freshBinary.response(); got.status != 0 {
		t.Errorf("SASL with the new token: %#v", got)
	}
	old.wants("get a\r\n", "END\r\n")

	s.SetTokens([]string{"a longer token"})
	for _, c := range []*client{old, oldBinary} {
		if rest, err := io.ReadAll(c); len(rest) > 0 || err != nil {
			t.Errorf("a client of the old token read %q, %v; want the end", rest, err)
		}
	}
	fresh.wants("get a\r\n", "END\r\n")
	moved.wants("get a\r\n", "END\r\n")
	dial(t, addr).wants(setOf("a", "app the token"), "CLIENT_ERROR authentication failure")
}

func TestLocalClientSurvivesRemovalOfItsToken(t *testing.T) {
	s, addr := start(t, memcached.Config{Tokens: []string{"old"}})
	local := dial(t, addr)
	local.wants(setOf("a", "app old"), "STORED\r\n")
	s.SetTokens([]string{"new"})
	local.wants("get a\r\n", "END\r\n")
}
