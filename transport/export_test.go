package transport

import (
	"context"
	"net"
	"time"
)

// DialWith replaces the func that opens the client's connections.
func (c *Client) DialWith(dial func(context.Context, string, string) (net.Conn, error)) {
	c.endpoint.Dial = dial
}

// WaitFor sets how long a member may take to give a sign of life.
func (c *Client) WaitFor(d time.Duration) {
	c.endpoint.Liveness.Timeout, c.endpoint.Liveness.Pool.TLSHandshakeTimeout = d, d
	c.plain.Direct.Pool.TLSHandshakeTimeout = d
}

// LimitTransit sets the budget for values in transit, in bytes.
func (s *Server) LimitTransit(bytes int) { s.service.LimitMemory(bytes) }

// LimitRequests sets the budget for running requests, in bytes.
func (s *Server) LimitRequests(bytes int64) { s.service.Requests.Max = bytes }

// InTransit returns the memory that values in transit take, and that of requests, in bytes.
func (s *Server) InTransit() (values, requests int) {
	return s.service.Transit.Used(), s.service.Requests.Used()
}
