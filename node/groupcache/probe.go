package groupcache

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	message "github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// peerStatus is the result of a probe.
type peerStatus int32

const (
	isUnknown peerStatus = iota
	isDown
	runsNode
	hasLeft // the process runs, but its node is closed and it caches nothing
	runsGroupcache
)

// leftHeader marks the reply to a probe as hasLeft.
const leftHeader = "Gocache-Left"

// probeInterval is for how long a peerStatus counts, and the timeout of a probe.
const probeInterval = time.Second

// listedPeer is an element of the list of HTTPPool.Set. It is probed only on demand.
type listedPeer struct {
	name string // as a member
	url  string
	pool *HTTPPool

	last   atomic.Int32  // a peerStatus
	probed chan struct{} // closed when last is first set

	sawExit   atomic.Bool        // of the last process that was seen at the address
	stopWatch context.CancelFunc // nil before startWatch; guarded by HTTPPool.setting

	mu      sync.Mutex // guards probeAt
	probeAt time.Time
}

// status is like lastStatus, but waits for the first probe.
func (l *listedPeer) status(ctx context.Context) peerStatus {
	if last := l.lastStatus(); last != isUnknown {
		return last
	}
	select {
	case <-l.probed:
	case <-ctx.Done():
	}
	return peerStatus(l.last.Load())
}

// lastStatus returns the result of the last probe, and starts another one if that is old.
func (l *listedPeer) lastStatus() peerStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.After(l.probeAt) {
		isFirst := l.probeAt.IsZero()
		l.probeAt = now.Add(probeInterval)
		go func() {
			l.last.Store(int32(l.probe(context.Background())))
			if isFirst {
				close(l.probed)
			}
		}()
	}
	return peerStatus(l.last.Load())
}

// probe requests the bare base path, which both kinds of server refuse without a load.
func (l *listedPeer) probe(ctx context.Context) peerStatus {
	ctx, cancel := context.WithTimeout(ctx, probeInterval)
	defer cancel()
	reply, err := l.client().request(ctx, "")
	if err != nil {
		return isDown
	}
	defer reply.Body.Close()
	switch {
	case reply.StatusCode >= http.StatusInternalServerError: // a proxy's reply
		return isDown
	case reply.Header.Get(leftHeader) != "":
		return hasLeft
	case reply.Header.Get("Gocache-Error") != "":
		return runsNode
	}
	return runsGroupcache
}

// client is for a pool whose node asks the peers, which has no HTTPPool.Transport.
func (l *listedPeer) client() *httpPeer { return l.pool.newHTTPPeer(l.url, nil) }

// hasExited reports whether the error of a request is evidence that no process has the peer's
// address. A refusal alone is none, because a firewall may cause it.
func (l *listedPeer) hasExited(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) && (l.isLoopback() || l.sawExit.Load())
}

func (l *listedPeer) isLoopback() bool {
	host := hostOf(l.url)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}

// startWatch keeps sawExit current until stopWatch is called, or the node is closed. The node's own
// evidence would not do: it ends with the view, and a write needs it while the peer is listed.
func (l *listedPeer) startWatch() {
	if l.isLoopback() {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	l.stopWatch = stop
	go func() {
		for isListed := true; isListed; isListed = task.Sleep(ctx, probeInterval) {
			if l.probe(ctx) != runsNode {
				continue
			}
			l.sawExit.Store(false)
			if hook.Of(l.pool.node).AwaitExit(ctx, l.name) != nil {
				return
			}
			l.sawExit.Store(true)
		}
	}()
}

var errDown = errors.New("groupcache: the peer does not respond")

// Get implements ProtoGetter. It gives up when a probe fails, because a Get has no timeout.
func (l *listedPeer) Get(ctx context.Context, in *message.GetRequest, out *message.GetResponse) error {
	if status := l.status(ctx); status == isDown || status == hasLeft {
		return errDown
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for task.Sleep(ctx, probeInterval/4) {
			if l.status(ctx) == isDown {
				cancel()
			}
		}
	}()
	return l.client().Get(ctx, in, out)
}
