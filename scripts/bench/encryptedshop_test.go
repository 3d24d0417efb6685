package bench

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
)

// encryptedSuffix after the name of a shop encrypts its traffic: that between members with a
// secret, and that to Redis with TLS. Neither can fall back to plain TCP.
const encryptedSuffix = "-encrypted"

const (
	encryptedMemo    = p2pcache + encryptedSuffix
	encryptedRueidis = "rueidis" + encryptedSuffix
	encryptedNoLists = rueidisNoLists + encryptedSuffix
)

// BenchmarkEncryptedShop is BenchmarkShop with encryption, beside p2pcache without it.
func BenchmarkEncryptedShop(b *testing.B) {
	runShops(b, nil, []string{p2pcache, encryptedMemo, encryptedRueidis, encryptedNoLists})
}

// newShopSetup returns the part of a ShopSetup that follows from the name of a shop.
func newShopSetup(name string) ShopSetup {
	system, encrypt := strings.CutSuffix(name, encryptedSuffix)
	setup := ShopSetup{System: system, Encrypt: encrypt}
	if encrypt {
		setup.Secret = rand.Text()
	}
	return setup
}

// redisTLSArgs follow redisArgs, and close the port that those open without TLS.
func redisTLSArgs(port string, files node.TLSFiles) []string {
	return []string{
		"--port", "0", "--tls-port", port,
		"--tls-cert-file", files.Cert, "--tls-key-file", files.Key, "--tls-ca-cert-file", files.CA,
	}
}
