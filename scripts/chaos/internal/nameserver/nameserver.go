// Package nameserver is a DNS server for one name, whose answers can be late or missing.
package nameserver

import (
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// Fault says what happens to queries. With the zero value, all are answered at once.
type Fault struct {
	Delay     time.Duration // of each answer
	DropsA    bool
	DropsAAAA bool
	NoRecords bool // the name does not exist
}

// Server answers queries over UDP. It is safe for concurrent use.
type Server struct {
	name    string
	ips     func() []netip.Addr
	conn    net.PacketConn
	fault   atomic.Pointer[Fault]
	closed  chan struct{}
	running sync.WaitGroup
}

// Start serves a name at addr until Close. ips returns its current IPv4 addresses.
func Start(addr, name string, ips func() []netip.Addr) (*Server, error) {
	conn, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, err
	}
	s := &Server{name: name + ".", ips: ips, conn: conn, closed: make(chan struct{})}
	s.SetFault(Fault{})
	s.running.Go(s.serve)
	return s, nil
}

// SetFault applies to the queries that arrive from now on.
func (s *Server) SetFault(f Fault) { s.fault.Store(&f) }

// Close stops the server, and drops the answers that are delayed.
func (s *Server) Close() {
	close(s.closed)
	s.conn.Close()
	s.running.Wait()
}

func (s *Server) serve() {
	packet := make([]byte, 1500)
	for {
		size, from, err := s.conn.ReadFrom(packet)
		if err != nil {
			return
		}
		var query dnsmessage.Message
		if query.Unpack(packet[:size]) == nil && len(query.Questions) == 1 {
			s.running.Go(func() { s.answer(query.ID, query.Questions[0], from) })
		}
	}
}

func (s *Server) answer(id uint16, q dnsmessage.Question, to net.Addr) {
	f := s.fault.Load()
	if (q.Type == dnsmessage.TypeA && f.DropsA) || (q.Type == dnsmessage.TypeAAAA && f.DropsAAAA) {
		return
	}
	reply := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, Response: true, Authoritative: true, RecursionAvailable: true},
		Questions: []dnsmessage.Question{q},
	}
	switch ips := s.ips(); {
	case q.Name.String() != s.name, f.NoRecords, len(ips) == 0:
		reply.RCode = dnsmessage.RCodeNameError
	case q.Type == dnsmessage.TypeA:
		for _, ip := range ips {
			reply.Answers = append(reply.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: ip.As4()},
			})
		}
	}
	packet, err := reply.Pack()
	if err != nil {
		return
	}
	select {
	case <-time.After(f.Delay):
		_, _ = s.conn.WriteTo(packet, to) // like a lost packet
	case <-s.closed:
	}
}
