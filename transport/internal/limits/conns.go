package limits

import (
	"container/list"
	"net"
	"net/netip"
	"sync"

	"github.com/rs/zerolog"
)

// maxPlainConns is how many plain connections a server keeps open at most, if the process may open
// enough files.
const maxPlainConns = 16 << 10

// Conns tracks the connections to a server: plain ones, including those in a TLS handshake,
// and upgraded ones. If there are too many, it closes the plain one that has been without a request
// for the longest. That connection is idle, or its client is very slow. A host that has most
// connections gives up its own, so that a flood from it cannot close those of others before their
// first request is read.
type Conns struct {
	MaxPlain int // plain connections
	maxTotal int // plain and upgraded connections
	log      zerolog.Logger

	mu       sync.Mutex // guards the fields below
	upgraded int        // the number of upgraded connections
	// open holds the plain connections, as *plainConn. Idle ones are in order, longest idle first,
	// with busy ones among them.
	open   list.List
	byConn map[net.Conn]*list.Element // the elements of open
	byHost map[netip.Addr]int         // how many of them each host has
	closed bool
}

// NewConns returns the limits for a server with so many plain connections. If maxPlain is zero, the
// limit depends on how many files the process may open. log must limit its rate.
func NewConns(maxPlain int, log zerolog.Logger) *Conns {
	if maxPlain == 0 {
		maxPlain = defaultMaxConns()
	}
	return &Conns{MaxPlain: maxPlain, maxTotal: maxConnFiles(), log: log}
}

// plainConn is a plain connection.
type plainConn struct {
	conn net.Conn
	host netip.Addr // zero unless it is a TCP connection
	busy bool       // it has a request, or was told to close
}

// Add adds a new connection. If the server is shutting down, it closes the connection.
func (c *Conns) Add(conn net.Conn) {
	switch closed := c.add(conn); closed {
	case nil:
	case conn:
		c.LogFull("rejected a new connection")
	default:
		c.LogFull("closed an idle connection")
	}
}

// LogFull logs what has happened to a connection because there are too many.
func (c *Conns) LogFull(outcome string) {
	advice := "raise the open file limit (ulimit -n)"
	if c.MaxPlain < defaultMaxConns() || c.MaxPlain >= maxPlainConns { // more files would not help
		advice = "add members, or use connection pooling in clients"
	}
	c.log.Warn().Int("limit", min(c.MaxPlain, c.maxTotal)).Msgf("too many connections: %s; %s", outcome, advice)
}

// add returns the connection that it has closed to make room, or nil.
func (c *Conns) add(conn net.Conn) (closed net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byConn == nil {
		c.byConn, c.byHost = make(map[net.Conn]*list.Element), make(map[netip.Addr]int)
	}
	var host netip.Addr
	if remote, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		host = remote.AddrPort().Addr()
	}
	c.byConn[conn] = c.open.PushBack(&plainConn{conn: conn, host: host, busy: c.closed})
	c.byHost[host]++
	switch {
	case c.closed:
		conn.Close()
	case c.open.Len() > c.MaxPlain, c.open.Len()+c.upgraded > c.maxTotal:
		return c.closeIdlestLocked(host)
	}
	return nil
}

// closeIdlestLocked makes room for a new connection of a host. It closes the connection that has
// been idle for the longest, which is the new one if all others are busy. It moves busy connections
// to the end, so that the next search is short.
func (c *Conns) closeIdlestLocked(host netip.Addr) net.Conn {
	isFlooding := 2*c.byHost[host] > c.open.Len()
	for at := c.open.Front(); ; {
		o, next := at.Value.(*plainConn), at.Next()
		if o.host == host || !isFlooding {
			c.open.MoveToBack(at)
			if !o.busy {
				o.busy = true
				o.conn.Close()
				return o.conn
			}
		}
		at = next
	}
}

// MarkIdle notes that a connection's request was answered.
func (c *Conns) MarkIdle(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at, ok := c.byConn[conn]; ok {
		at.Value.(*plainConn).busy = false
		c.open.MoveToBack(at)
	}
}

// MarkBusy notes that a request has arrived.
func (c *Conns) MarkBusy(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at, ok := c.byConn[conn]; ok {
		at.Value.(*plainConn).busy = true
	}
}

// TryUpgrade counts another upgraded connection, or returns false if there are too many. The caller
// must call EndUpgrade when the connection has ended. A quarter of all connections is reserved for
// plain ones, because everybody can be served in plain HTTP. further means that the session has two
// connections already. More would only make large values faster, so they must leave more room.
func (c *Conns) TryUpgrade(further bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	most := c.maxTotal - c.maxTotal/4
	if further {
		most = c.maxTotal / 2
	}
	if c.upgraded >= most {
		return false
	}
	c.upgraded++
	return true
}

// ReplaceUpgraded counts another upgraded connection, for which one is being closed.
func (c *Conns) ReplaceUpgraded() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.upgraded++
}

// EndUpgrade notes that an upgraded connection has ended.
func (c *Conns) EndUpgrade() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.upgraded--
}

// Remove forgets a plain connection that was closed or upgraded.
func (c *Conns) Remove(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	host := c.open.Remove(c.byConn[conn]).(*plainConn).host
	delete(c.byConn, conn)
	c.byHost[host]--
	if c.byHost[host] == 0 {
		delete(c.byHost, host)
	}
}

// stopper is a connection that can end after the reply that is being sent.
type stopper interface{ StopReading() }

// Close closes all connections without a request, and those that are added later. net/http's
// Shutdown would wait for seconds for connections that were never used.
func (c *Conns) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for conn, at := range c.byConn {
		if at.Value.(*plainConn).busy {
			continue
		}
		if c, ok := conn.(stopper); ok {
			c.StopReading() // it may be sending a reply
		} else {
			conn.Close()
		}
	}
}

// IsClosed reports whether Close was called.
func (c *Conns) IsClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// reservedFiles is the number of files that a process needs besides its connections: standard
// files, listeners and logs.
const reservedFiles = 16

// defaultMaxConns is how many plain connections a server keeps open by default, and how many
// sessions.
func defaultMaxConns() int { return min(maxPlainConns, openFiles()/8*3) }

// MaxLifelines is how many lifelines a server keeps open, in addition to its other connections.
func MaxLifelines() int { return min(maxPlainConns, openFiles()/8) }

// maxConnFiles limits the files that all connections to a server take together. The process needs
// others to reach members and its origin.
func maxConnFiles() int { return max(4, (openFiles()-reservedFiles)/2) }

const (
	// maxPending limits the memory of connections on which a header is arriving, in bytes. It is
	// the limit for strangers that send headers.
	maxPending = 16 << 20

	// ConnBytes is the memory of a connection itself, in bytes. It is the same in a TLS handshake.
	// So at most 1,024 connections are pending.
	ConnBytes = 16 << 10
)

// Pending are the connections that have not sent a whole request yet, and those that are
// sending a long header. If they take too much memory, the oldest one is closed.
type Pending struct {
	mu     sync.Mutex // guards the fields below
	bytes  int
	open   list.List                  // of *pendingConn, oldest first
	byConn map[net.Conn]*list.Element // the elements of open
}

type pendingConn struct {
	conn  net.Conn
	bytes int
}

// Add adds to the memory that a connection takes. It reports whether it has closed any.
func (p *Pending) Add(conn net.Conn, bytes int) (closed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.byConn[conn]
	if at == nil {
		if p.byConn == nil {
			p.byConn = make(map[net.Conn]*list.Element)
		}
		at = p.open.PushBack(&pendingConn{conn: conn})
		p.byConn[conn] = at
	}
	at.Value.(*pendingConn).bytes += bytes
	p.bytes += bytes
	for p.bytes > maxPending && p.open.Len() > 1 {
		oldest := p.open.Front().Value.(*pendingConn).conn
		p.removeLocked(oldest)
		CloseAbruptly(oldest)
		closed = true
	}
	return closed
}

// Remove forgets a connection that has sent a whole request, or has ended.
func (p *Pending) Remove(conn net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removeLocked(conn)
}

func (p *Pending) removeLocked(conn net.Conn) {
	if at, ok := p.byConn[conn]; ok {
		p.bytes -= p.open.Remove(at).(*pendingConn).bytes
		delete(p.byConn, conn)
	}
}

// CloseAbruptly closes a connection without TLS's close message, which could block if the client
// reads nothing.
func CloseAbruptly(conn net.Conn) {
	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = secure.NetConn()
	}
	conn.Close()
}
