package groupcache

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node"
	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
)

// peerRing says which of a pool's URLs owns a key. It agrees with the rings of the nodes there.
type peerRing struct {
	ring  *hashring.Ring
	urls  map[string]string // by the name of the member
	hosts []string          // of the URLs
	nodes bool              // every URL can be that of a node
}

func (p *HTTPPool) newPeerRing(peers []string) *peerRing {
	r := &peerRing{urls: make(map[string]string, len(peers)), nodes: true}
	var members []hashring.Member
	for _, peer := range peers {
		name, ok := p.memberAt(peer)
		r.urls[name], r.nodes = peer, r.nodes && ok
		r.hosts = append(r.hosts, hostOf(peer))
		members = append(members, hashring.Member{Name: name, Weight: node.DefaultWeight})
	}
	r.ring = hashring.New(members...)
	return r
}

// hostOf returns the IP address or name in a URL. It is empty if there is none.
func hostOf(peer string) string {
	u, err := url.Parse(peer)
	if err != nil {
		return ""
	}
	return u.Hostname()
}

// memberAt returns the name of the node at a URL, which is its host:port. If no node can have that
// URL, it returns the URL itself, and false.
func (p *HTTPPool) memberAt(peer string) (name string, ok bool) {
	scheme, port := "http", "80"
	if p.opts.Node.TLS != nil || p.opts.Node.TLSFiles.Cert != "" {
		scheme, port = "https", "443"
	}
	u, err := url.Parse(peer)
	if err != nil || peer != scheme+"://"+u.Host {
		return peer, false
	}
	name = u.Host
	if u.Port() == "" {
		name = net.JoinHostPort(u.Hostname(), port)
	}
	if node.CheckPeer(scheme+"://"+name, scheme == "https") != nil {
		return peer, false
	}
	return name, true
}

// pickPeer returns the peer that owns a key of a group. It returns false if this process does, or
// if there are no peers.
func (p *HTTPPool) pickPeer(group, key string) (ProtoGetter, bool) {
	r := p.peers.Load()
	owner := r.ring.Owner(hashring.Hash(group, key))
	if owner < 0 {
		return nil, false
	}
	name := r.ring.Members()[owner].Name
	if name == p.self {
		return nil, false
	}
	if err := p.checkUnencrypted(r.urls[name]); err != nil {
		return refusedPeer{err}, true
	}
	return &httpPeer{url: r.urls[name] + p.opts.BasePath, token: p.opts.Node.ClientToken, transport: p.Transport}, true
}

// checkUnencrypted fails if the peer at a URL must not be asked in groupcache's protocol, which a
// secret does not encrypt. It logs the first such request.
func (p *HTTPPool) checkUnencrypted(peer string) error {
	cfg := &p.opts.Node
	expectsEncryption := cfg.Encryption == node.EncryptionRequired || (len(cfg.Secret) > 0 && cfg.Encryption == node.EncryptionAuto)
	if !expectsEncryption || strings.HasPrefix(peer, "https://") {
		return nil
	}
	err := fmt.Errorf("groupcache: cannot send a request to %s: %w: the pool uses groupcache's protocol, which a secret does not encrypt; "+
		`see "Peer protocol" in the package's documentation, or set EncryptionOff on a trusted network`, peer, node.ErrNotEncrypted)
	p.warnUnencrypted.Do(func() { // a Get loads the key instead, so its caller does not see the error
		log := p.node.Logger()
		log.Error().Err(err).Msg("refusing to send unencrypted traffic to peers; loading their keys in this process")
	})
	return err
}

// refusedPeer is a peer to which no request is sent.
type refusedPeer struct{ err error }

// Get implements ProtoGetter.
func (p refusedPeer) Get(context.Context, *message.GetRequest, *message.GetResponse) error {
	return p.err
}
