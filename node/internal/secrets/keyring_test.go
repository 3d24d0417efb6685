package secrets_test

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/setting"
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

// Users keep their secret files, so these keys must never change.
func TestSecretFilesKeepTheirKeys(t *testing.T) {
	for want, files := range map[string][]string{
		"4d179b235eda62e2498697f276d5e94641af30223e1c75e7ccca19fb2b126033": {
			"correct horse\n",
			"correct horse\r\n",
			"## the cluster's secret\n#\n// for production\ncorrect horse\n",
			"\ufeffcorrect horse\r\n",
			"\ufeff\r\n\ufeffcorrect horse\r\n",
			"\xff\xfec\x00o\x00r\x00r\x00e\x00c\x00t\x00 \x00h\x00o\x00r\x00s\x00e\x00\r\x00\n\x00",
		},
		"b5441bd12c48f56e74184da265d8b8fd249745adbc353bc99733dc3b61f4cd22": {
			"Zoë🔑\n",
			"\xff\xfeZ\x00o\x00\xeb\x00\x3d\xd8\x11\xdd\r\x00\n\x00",
			"\xfe\xff\x00Z\x00o\x00\xeb\xd8\x3d\xdd\x11",
		},
		"8802ecb3df9deb6a3d0e67265a8c077161549b846e9bd6af27d36ab784922449": {
			"Zo\xeb\r\n",
			"\ufeffZo\xeb\r\n",
		},
		"0afe9c07755a26dc32285a2e69385a4a7b3cf5c6b910093fa8854434410de169": {
			"Zo\ufffd\n",
		},
	} {
		for _, file := range files {
			all, err := setting.ParseSecrets([]byte(file))
			if err != nil || len(all) != 1 {
				t.Fatalf("%+q has %d secrets, error %v", file, len(all), err)
			}
			if got := hex.EncodeToString(keyring(t, string(all[0])).Use().Gossip); got != want {
				t.Errorf("%+q has the gossip key %s, want %s", file, got, want)
			}
		}
	}
}

func TestASecretThatIsCommentedOutIsRefused(t *testing.T) {
	if all, err := setting.ParseSecrets([]byte("#bGVha2Vk+/8=\ncorrect horse\n")); err == nil {
		t.Errorf("got the secrets %q", all)
	}
	if _, err := setting.ParseSecrets([]byte("#password\n")); err != nil {
		t.Errorf("a password that begins with #: %v", err)
	}
}
