package secrets_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/secrets"
)

// gossip records what a cluster is told. A key stands for its first byte.
type gossip struct{ has, use []byte }

func (g *gossip) AddKey(key []byte) error {
	if !slices.Contains(g.has, key[0]) {
		g.has = append(g.has, key[0])
	}
	return nil
}

func (g *gossip) UseKey(key []byte) error { g.use = key[:1]; return nil }

func (g *gossip) RemoveKey(key []byte) error {
	g.has = slices.DeleteFunc(g.has, func(b byte) bool { return b == key[0] })
	return nil
}

func keyring(t *testing.T, use string, accept ...[]byte) secrets.Keyring {
	t.Helper()
	ring, err := secrets.NewKeyring([]byte(use), accept)
	if err != nil {
		t.Fatal(err)
	}
	return ring
}

func TestGossipEndsUpWithTheKeysOfTheLastKeyring(t *testing.T) {
	var cluster gossip
	var old secrets.Keyring
	for _, ring := range []secrets.Keyring{keyring(t, "a"), keyring(t, "a", []byte("b")), keyring(t, "b", []byte("a")), keyring(t, "b")} {
		if err := ring.GiveGossip(&cluster, old); err != nil || len(cluster.has) != len(ring) || cluster.use[0] != ring.Use().Gossip[0] {
			t.Errorf("%d secrets: %+v, %v", len(ring), cluster, err)
		}
		old = ring
	}
}

func TestEachPurposeHasAKeyOfItsOwn(t *testing.T) {
	ring := keyring(t, "a", []byte("a"))
	if keys := ring.Use(); len(ring) != 1 || len(keys.Gossip) != 32 || bytes.Equal(keys.Gossip, keys.Pages) {
		t.Errorf("the keyring is %x", ring)
	}
}

func TestIneffectiveSecretsAreRejected(t *testing.T) {
	for want, all := range map[string]string{"empty": ",a", "only of NUL bytes": "a,\x00\x00", "the limit is 4": "a,b,c,d,e"} {
		list := bytes.Split([]byte(all), []byte(","))
		if _, err := secrets.NewKeyring(list[0], list[1:]); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error %v, want %s", all, err, want)
		}
	}
}
