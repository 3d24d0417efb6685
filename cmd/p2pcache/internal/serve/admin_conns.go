package serve

import (
	"container/list"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/descriptors"
)

// adminConns limits the number of connections to the operators' address. If there are too many, it
// closes the one that was idle for the longest time, or the new one if none is idle.
type adminConns struct {
	max int
	log zerolog.Logger // must not block

	// mu guards the fields below.
	mu           sync.Mutex
	open         int
	idle         list.List                  // of net.Conn; the longest idle first
	idleElements map[net.Conn]*list.Element // position in idle
}

func newAdminConns(most int, log zerolog.Logger) *adminConns {
	log = log.Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Second})
	return &adminConns{max: most, log: log, idleElements: make(map[net.Conn]*list.Element)}
}

// note counts connections. It is the ConnState function of an http.Server.
func (c *adminConns) note(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := c.idleElements[conn]; at != nil {
		c.idle.Remove(at)
		delete(c.idleElements, conn)
	}
	switch state {
	case http.StateNew, http.StateIdle:
		c.idleElements[conn] = c.idle.PushBack(conn)
		if state == http.StateNew {
			c.open++
			c.closeIdleLocked()
		}
	case http.StateClosed, http.StateHijacked:
		c.open--
	}
}

// closeIdleLocked closes a connection if there are too many. That connection still counts until the
// server reports that it is closed.
func (c *adminConns) closeIdleLocked() {
	if c.open <= c.max {
		return
	}
	conn := c.idle.Remove(c.idle.Front()).(net.Conn)
	delete(c.idleElements, conn)
	conn.Close()
	advice := "raise the open file limit (ulimit -n)"
	if c.max >= descriptors.MaxOperators {
		advice = "check for clients that leak connections"
	}
	c.log.Warn().Int("limit", c.max).Stringer("from", conn.RemoteAddr()).
		Msg("too many connections to --admin; closed an idle one; " + advice)
}
