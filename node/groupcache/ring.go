package groupcache

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
)

// peerRing says which of a pool's URLs owns a key. It agrees with the rings of the nodes there.
type peerRing struct {
	ring   *hashring.Ring
	listed map[string]*listedPeer // by the name of the member
	others []*listedPeer          // all but this process
	hosts  []string               // of the URLs
	nodes  bool                   // every URL can be that of a node

	// isInView is set if all were members of the node's view up to a second ago. It only saves
	// work.
	isInView atomic.Bool
}

// newPeerRing returns the ring of a list. Peers that are in the previous one keep their status.
func (p *HTTPPool) newPeerRing(peers []string, previous map[string]*listedPeer) *peerRing {
	r := &peerRing{listed: make(map[string]*listedPeer, len(peers)), nodes: true}
	var members []hashring.Member
	for _, url := range peers {
		name, ok := p.memberAt(url)
		if r.listed[name] != nil {
			continue
		}
		peer := previous[name]
		if peer == nil {
			peer = &listedPeer{name: name, url: url, pool: p, probed: make(chan struct{})}
		}
		r.listed[name] = peer
		if name != p.self {
			r.others = append(r.others, peer)
		}
		r.nodes = r.nodes && ok
		r.hosts = append(r.hosts, hostOf(url))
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
	if p.hasTLS() {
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

func (p *HTTPPool) hasSecret() bool { return len(p.opts.Node.Secret) > 0 }

func (p *HTTPPool) hasTLS() bool { return p.opts.Node.TLS != nil || p.opts.Node.TLSFiles.Cert != "" }

// listedOwner returns the listed peer that owns a key of a group. It returns nil if this process
// does, or if there are no peers.
func (p *HTTPPool) listedOwner(group, key string) *listedPeer {
	r := p.peers.Load()
	owner := r.ring.Owner(hashring.Hash(group, key))
	if owner < 0 || r.ring.Members()[owner].Name == p.self {
		return nil
	}
	return r.listed[r.ring.Members()[owner].Name]
}

// pickPeer returns the listedOwner, for a pool that fetches all keys in groupcache's protocol.
func (p *HTTPPool) pickPeer(group, key string) (ProtoGetter, bool) {
	owner := p.listedOwner(group, key)
	if owner == nil {
		return nil, false
	}
	if err := p.checkUnencrypted(owner.url); err != nil {
		return refusedPeer{err}, true
	}
	return p.newHTTPPeer(owner.url, p.Transport), true
}

// pickBesideNode is pickPeer for a pool whose node asks the members. While the node serves,
// that leaves only the peers that run golang/groupcache.
func (p *HTTPPool) pickBesideNode(ctx context.Context, group, key string, nodeServes bool) (ProtoGetter, bool) {
	if nodeServes && p.peers.Load().isInView.Load() {
		return nil, false
	}
	if p.hasSecret() { // groupcache's protocol is neither signed nor encrypted
		return nil, false
	}
	owner := p.listedOwner(group, key)
	if owner == nil {
		return nil, false
	}
	if !nodeServes {
		return owner, true
	}
	isMember := slices.Contains(hook.Of(p.node).View().Members, owner.name)
	return owner, !isMember && owner.status(ctx) == runsGroupcache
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
