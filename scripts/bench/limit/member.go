// Package limit is the protocol of embedded members and nothing else. It shows how fast p2pcache
// could be at best.
//
// The owner of a key orders its writes, and lends copies to members that read it. A write revokes
// the copies, and waits for the answers. So a Get that begins after a Set has returned never finds
// an older value.
//
// It is no cache to use. It has no leases, eviction or expiry, it trusts what it reads, and a call
// waits forever if a connection breaks.
package limit

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

// maxMembers is the number of bits in entry.borrowers.
const maxMembers = 64

// Member is one member of a fixed cluster. After Join, Get and Set are safe for concurrent use.
type Member struct {
	listener   net.Listener
	conns      []*conn // by the number of the other member; nil for this one
	shards     [256]shard
	waiting    atomic.Int32 // callers that wait for another member
	goroutines sync.WaitGroup
}

// Listen returns a member that listens on a free port of an IP address.
func Listen(ip string) (*Member, error) {
	listener, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
	if err != nil {
		return nil, fmt.Errorf("limit: %w", err)
	}
	m := &Member{listener: listener}
	for i := range m.shards {
		m.shards[i].entries = make(map[string]*entry)
	}
	return m, nil
}

// Addr returns the address at which the member listens.
func (m *Member) Addr() string { return m.listener.Addr().String() }

// Join makes one connection with each other member. All members must call it at the same time,
// with the addresses of all in the same order.
func (m *Member) Join(addresses []string) error {
	self := slices.Index(addresses, m.Addr())
	if self < 0 || len(addresses) > maxMembers {
		return fmt.Errorf("limit: want at most %d addresses, with %s among them", maxMembers, m.Addr())
	}
	m.conns = make([]*conn, len(addresses))
	for i, address := range addresses {
		var err error
		if i < self {
			err = m.dial(self, i, address)
		} else if i > self {
			err = m.accept()
		}
		if err != nil {
			return fmt.Errorf("limit: join: %w", err)
		}
	}
	for _, c := range m.conns {
		if c != nil {
			m.goroutines.Go(func() { m.serve(c) })
		}
	}
	return nil
}

func (m *Member) dial(self, other int, address string) error {
	socket, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	if _, err := socket.Write([]byte{byte(self)}); err != nil {
		return errors.Join(err, socket.Close())
	}
	m.conns[other], err = newConn(socket, other, &m.goroutines)
	return err
}

func (m *Member) accept() error {
	socket, err := m.listener.Accept()
	if err != nil {
		return err
	}
	var other [1]byte
	if _, err := io.ReadFull(socket, other[:]); err != nil {
		return errors.Join(err, socket.Close())
	}
	m.conns[other[0]], err = newConn(socket, int(other[0]), &m.goroutines)
	return err
}

// Close closes the connections, and waits for their goroutines. No call may be under way.
func (m *Member) Close() {
	m.listener.Close()
	for _, c := range m.conns {
		if c != nil {
			c.socket.Close()
		}
	}
	m.goroutines.Wait()
}

// Get returns the value of a key, or nil. The caller must not change it.
func (m *Member) Get(key string) []byte {
	s, owner := m.locate(key)
	if value, ok := s.get(key); ok || owner == nil {
		return value
	}
	return m.await(owner.request(kindGet, key, nil))
}

// Set stores a copy of a value. An empty value removes the key. A key must be shorter than 64 KiB.
func (m *Member) Set(key string, value []byte) {
	s, owner := m.locate(key)
	if owner != nil {
		m.await(owner.request(kindSet, key, value))
		return
	}
	c := newCall(key)
	if s.write(key, write{value: clone(value), local: c}, m.conns) {
		c.result()
	} else {
		m.await(c)
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// locate returns the shard of a key, and the connection to its owner, or nil if that is m.
func (m *Member) locate(key string) (*shard, *conn) {
	hash := crc32.Checksum(unsafe.Slice(unsafe.StringData(key), len(key)), castagnoli)
	return &m.shards[hash>>24], m.conns[hash%uint32(len(m.conns))]
}

// await sends the frames that a call has queued, and returns its result.
func (m *Member) await(c *call) []byte {
	m.flush(m.waiting.Add(1) > 1)
	defer m.waiting.Add(-1)
	return c.result()
}

// flush ends a round: it writes the frames of all connections. If other callers are busy, they run
// first, so that their frames share the segments. A single caller does not pay for that.
func (m *Member) flush(busy bool) {
	if busy {
		runtime.Gosched()
	}
	for _, c := range m.conns {
		if c != nil {
			c.flush()
		}
	}
}

// serve handles the frames of a connection until it is closed.
func (m *Member) serve(c *conn) {
	c.read(func(f frame) { m.handle(c, f) }, func() { m.flush(m.waiting.Load() > 0) })
}

// handle only queues frames, and never waits for another member. So it needs no goroutine.
func (m *Member) handle(from *conn, f frame) {
	if f.kind == kindReply || f.kind == kindLoan {
		c, value := from.takeCall(f.number), clone(f.value)
		if f.kind == kindLoan { // its revocation follows on this connection, so it cannot be missed
			s, _ := m.locate(c.key)
			s.borrow(c.key, value)
		}
		c.done <- value
		return
	}
	switch s, _ := m.locate(f.key); f.kind {
	case kindGet:
		s.serveGet(f.key, from, f.number)
	case kindSet:
		s.write(f.key, write{value: clone(f.value), from: from, id: f.number}, m.conns)
	case kindRevoke:
		from.queue(frame{kind: kindRevoked, key: f.key, number: s.drop(f.key)})
	case kindRevoked:
		s.revoked(f.key, f.number)
	}
}

// clone returns nil for an empty value, which stands for a missing one.
func clone(value []byte) []byte { return append([]byte(nil), value...) }

// call is a Get or a Set that waits for its result.
type call struct {
	key  string
	done chan []byte // has room for the result, so that no reader waits
}

var calls = sync.Pool{New: func() any { return &call{done: make(chan []byte, 1)} }}

func newCall(key string) *call {
	c := calls.Get().(*call)
	c.key = key
	return c
}

// result waits for the result. The call must not be used afterwards.
func (c *call) result() []byte {
	defer calls.Put(c)
	return <-c.done
}
