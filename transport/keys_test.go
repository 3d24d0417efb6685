package transport_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/transport"
)

func TestFIPSOnlyEncryptsWithLongKeysAndRefusesShortOnes(t *testing.T) {
	testenv.FIPSOnly(t, func() {
		for key, works := range map[string]bool{"fourteen bytes": true, "short": false} {
			addr := serve(t, transport.ServerConfig{Handler: &handler{}, Key: []byte(key)})
			c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte(key), Encryption: transport.EncryptionRequired})
			if _, err := c.Do(within(t), transport.Request{Op: transport.Get, Group: "g", Key: "k"}); (err == nil) != works {
				t.Errorf("with the key %q, got %v", key, err)
			}
		}
	})
}
