package membership

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// rejectionGrace is how long a sender must keep trying before it is listed. A member that
	// cannot join retries, unlike a port scan.
	rejectionGrace = 5 * time.Second

	// rejectionMemory is how long a sender stays listed after its last message.
	rejectionMemory = time.Minute

	// maxRejectedSenders bounds the table, which anybody on the network can fill.
	maxRejectedSenders = 64
)

// Rejection describes a host whose gossip this member keeps rejecting. Usually that is a member
// with a different secret or cluster name, which tries to join.
type Rejection struct {
	From netip.Addr

	// Cause and Remedy are human-readable text that may change between releases. Cause may quote
	// the sender.
	Cause, Remedy string
}

// Rejections lists the hosts whose gossip was rejected repeatedly, and within the last minute,
// sorted by address. The length of the list is bounded.
func (c *Cluster) Rejections() []Rejection { return c.rejected.list(time.Now()) }

// rejectedSenders remembers whose gossip was rejected. The zero value is ready for use.
type rejectedSenders struct {
	mu     sync.Mutex // guards byAddr
	byAddr map[netip.Addr]rejectedSender
}

type rejectedSender struct {
	first, last time.Time
	why         error // of the last message
}

func (r *rejectedSenders) note(from netip.Addr, why error, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked(now)
	sender, known := r.byAddr[from]
	if !known {
		if len(r.byAddr) == maxRejectedSenders {
			return
		}
		sender.first = now
	}
	sender.last = now
	sender.why = why
	if r.byAddr == nil {
		r.byAddr = map[netip.Addr]rejectedSender{}
	}
	r.byAddr[from] = sender
}

func (r *rejectedSenders) expireLocked(now time.Time) {
	maps.DeleteFunc(r.byAddr, func(_ netip.Addr, s rejectedSender) bool { return now.Sub(s.last) >= rejectionMemory })
}

func (r *rejectedSenders) list(now time.Time) (all []Rejection) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked(now)
	for from, sender := range r.byAddr {
		if sender.last.Sub(sender.first) >= rejectionGrace {
			all = append(all, newRejection(from, sender.why))
		}
	}
	slices.SortFunc(all, func(a, b Rejection) int { return a.From.Compare(b.From) })
	return all
}

// newRejection splits an error of package filter. If that has a remedy, it follows the last
// semicolon.
func newRejection(from netip.Addr, why error) Rejection {
	text := printable(why.Error(), maxLoggedError)
	if i := strings.LastIndex(text, "; "); i >= 0 {
		return Rejection{From: from, Cause: text[:i], Remedy: text[i+len("; "):]}
	}
	return Rejection{From: from, Cause: text, Remedy: "check what on that host connects to this member's gossip port"}
}
