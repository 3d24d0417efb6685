package serve

import (
	"net"
	"sync"
)

// heldListener accepts no connection until a channel is closed. Until then, the operating system
// queues the connections, so their clients wait and are not refused.
type heldListener struct {
	net.Listener
	until   <-chan struct{}
	closed  chan struct{}
	closing sync.Once
}

func holdListener(l net.Listener, until <-chan struct{}) net.Listener {
	return &heldListener{Listener: l, until: until, closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *heldListener) Accept() (net.Conn, error) {
	select {
	case <-l.until:
		return l.Listener.Accept()
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *heldListener) Close() error {
	l.closing.Do(func() { close(l.closed) })
	return l.Listener.Close()
}
