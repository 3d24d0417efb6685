package groupcache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/internal/groupcachehook"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A write goes to every listed peer, because the writer cannot tell which of them use their
// fallback caches. A member may have lost its lease and still be in the view. Each cache is
// invalidated after those from which it is filled, so that no old value flows back:
//
//  1. The nodes, by the write itself.
//  2. Group.alone on all peers.
//  3. Group.fetched on all peers. It is filled from the first two, and is not served to peers.

const (
	mailbox = "groupcache"

	// A peer gets so much time to confirm an invalidation. A write that has failed anyway only
	// makes an attempt.
	confirmTimeout = 3 * time.Second
	attemptTimeout = 250 * time.Millisecond
	retryInterval  = 50 * time.Millisecond

	// maxKeyBytes limits the encoded keys of one message. A write with more purges the caches.
	maxKeyBytes = 512 << 10
)

// invalidation is the message that drops keys from one fallback cache.
type invalidation struct {
	Writer    string
	Group     []byte // JSON would alter a string that is not UTF-8
	Keys      [][]byte
	IsPrefix  bool
	IsFetched bool // for Group.fetched, and not for Group.alone
}

func newInvalidation(writer string, w groupcachehook.Write) invalidation {
	m := invalidation{Writer: writer, Group: []byte(w.Group), IsPrefix: w.IsPrefix}
	size := 0
	for _, key := range w.Keys {
		m.Keys = append(m.Keys, []byte(key))
		size += len(key)*4/3 + 8 // in base64, with padding and punctuation
	}
	if size > maxKeyBytes {
		m.Keys = [][]byte{{}}
		m.IsPrefix = true
	}
	return m
}

// AfterWrite implements groupcachehook.Pool.
func (p poolHooks) AfterWrite(ctx context.Context, w groupcachehook.Write) error {
	unsupported := p.checkCopies()
	if GetGroup(w.Group) == nil { // the program has made it on the node, so it has no fallback
		return unsupported
	}
	timeout := confirmTimeout
	if w.HasFailed {
		timeout = attemptTimeout
	}
	var peers []*listedPeer
	if unsupported == nil {
		peers = p.peers.Load().others
	}
	m := newInvalidation(p.self, w)
	var errs []error
	for _, m.IsFetched = range []bool{false, true} {
		errs = append(errs, p.drop(&m))
		deadline, cancel := context.WithTimeout(ctx, timeout)
		confirmed, err := p.broadcast(deadline, peers, &m)
		cancel()
		peers = confirmed
		errs = append(errs, err)
	}
	if unsupported != nil {
		return unsupported
	}
	return message.Merge(errs...)
}

// broadcast sends an invalidation to peers, and returns those that have confirmed it.
func (p *HTTPPool) broadcast(ctx context.Context, peers []*listedPeer, m *invalidation) (confirmed []*listedPeer, _ error) {
	data, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(peers))
	var sends sync.WaitGroup
	for i, peer := range peers {
		sends.Go(func() { errs[i] = p.send(ctx, peer, data) })
	}
	sends.Wait()
	for i, peer := range peers {
		if errs[i] == nil {
			confirmed = append(confirmed, peer)
		} else {
			errs[i] = &message.UnreachableError{Members: []string{peer.name}, Err: errs[i]}
		}
	}
	return confirmed, message.Merge(errs...)
}

var errGroupcache = errors.New("it appears to run golang/groupcache, which cannot invalidate keys")

// send returns nil once a peer has applied an invalidation, or is known to cache nothing.
func (p *HTTPPool) send(ctx context.Context, peer *listedPeer, data []byte) error {
	hooks := hook.Of(p.node)
	var cause error
	for {
		err := hooks.SendMessage(ctx, peer.name, mailbox, data)
		if cause == nil || !errors.Is(err, context.DeadlineExceeded) { // a timeout explains nothing
			cause = err
		}
		switch {
		case err == nil, peer.hasExited(err):
			return nil
		case errors.Is(err, hook.ErrNoMailbox) && slices.Contains(hooks.View().Members, peer.name):
			return nil // a member without a pool
		case strings.Contains(err.Error(), errors.ErrUnsupported.Error()): // see checkCopies
			return err
		case peer.status(ctx) == runsGroupcache:
			return errGroupcache
		case peer.probe(ctx) == hasLeft: // not the last status: another process may have the address now
			return nil
		case !task.Sleep(ctx, retryInterval):
			return fmt.Errorf("%w; if the peer is gone, remove it from the list of HTTPPool.Set", cause)
		}
	}
}

var errOtherCluster = errors.New("it serves in a different cluster; give all peers the same list")

// receive applies the invalidation of a peer. It fails if this process may still serve old values.
func (p *HTTPPool) receive(data []byte) error {
	var m invalidation
	if err := json.Unmarshal(data, &m); err != nil {
		return fmt.Errorf("invalid invalidation: %w", err)
	}
	if err := p.drop(&m); err != nil {
		return err
	}
	if err := p.checkCopies(); err != nil {
		return err
	}
	view := hook.Of(p.node).View()
	if view.IsOpen && !slices.Contains(view.Members, m.Writer) {
		return errOtherCluster // the write has not reached this node
	}
	return p.checkSources(view.Members, m.Writer)
}

// checkSources fails if this process may fetch old values from a peer that runs golang/groupcache.
// The writer's list may lack that peer.
func (p *HTTPPool) checkSources(members []string, writer string) error {
	for _, peer := range p.peers.Load().others {
		if peer.name == writer || slices.Contains(members, peer.name) {
			continue
		}
		if status := peer.lastStatus(); status == isUnknown || status == runsGroupcache {
			return fmt.Errorf("its peer %s may run golang/groupcache", peer.name)
		}
	}
	return nil
}

// drop applies an invalidation in this process.
func (p *HTTPPool) drop(m *invalidation) error {
	g := GetGroup(string(m.Group))
	if g == nil || len(m.Keys) == 0 {
		return nil
	}
	keys := make([]string, len(m.Keys))
	for i, key := range m.Keys {
		keys[i] = string(key)
	}
	if m.IsFetched {
		return g.fetched.remove(keys, m.IsPrefix)
	}
	return g.alone.remove(keys, m.IsPrefix)
}

// checkCopies fails while the pool fetches all keys in groupcache's protocol. Its node is then no
// member of its peers' cluster.
func (p *HTTPPool) checkCopies() error {
	var cause string
	switch ring := p.peers.Load(); {
	case len(ring.listed) > 0 && ring.listed[p.self] == nil:
		cause = "this process is not in its own list of peers"
	case len(ring.others) == 0:
		return nil
	case p.Context != nil:
		cause = "HTTPPool.Context is set"
	case p.nodeAsks.Load():
		return nil
	case !ring.nodes:
		cause = "a peer URL is not http://host:port, or https://host:port with TLS in HTTPPoolOptions.Node"
	case p.nodePath != p.opts.BasePath:
		cause = "HTTPPoolOptions.BasePath is not a plain path with a slash at both ends"
	default:
		cause = "HTTPPool.Transport is set"
	}
	return fmt.Errorf("groupcache: %w: a write cannot reach all copies, because %s", errors.ErrUnsupported, cause)
}
