package groupcache

import (
	"context"
	"fmt"
	"strings"

	"github.com/p2pcache/p2pcache/node"
	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
)

// checkUnencrypted fails if the peer at a URL must not be asked in groupcache's protocol, which a
// secret does not encrypt. If the pool has a secret, it logs the first such request.
func (p *HTTPPool) checkUnencrypted(peer string) error {
	cfg := &p.opts.Node
	expectsEncryption := cfg.Encryption == node.EncryptionRequired || (len(cfg.Secret) > 0 && cfg.Encryption == node.EncryptionAuto)
	if !expectsEncryption || strings.HasPrefix(peer, "https://") {
		return nil
	}
	p.warnUnencrypted.Do(func() {
		log := p.node.Logger()
		log.Warn().Str("addr", peer).Bool("refused", cfg.Encryption == node.EncryptionRequired).
			Msg("cannot encrypt groupcache-protocol requests with the secret; see \"Peer protocol\" in the documentation of package groupcache")
	})
	if cfg.Encryption == node.EncryptionRequired {
		return fmt.Errorf("groupcache: cannot send a request to %s over the groupcache protocol: %w", peer, node.ErrNotEncrypted)
	}
	return nil
}

// refusedPeer is a peer to which no request is sent.
type refusedPeer struct{ err error }

// Get implements ProtoGetter.
func (p refusedPeer) Get(context.Context, *message.GetRequest, *message.GetResponse) error {
	return p.err
}
