package peers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/p2pcache/p2pcache/membership"
)

// LostFor is how long a member that failed is listed as lost.
const LostFor = time.Hour

// maxReasonBytes limits the length of Lost.Reason. Part of that text may come from an untrusted
// process at the member's address.
const maxReasonBytes = 200

// Lost is a member that has failed and is not back.
type Lost struct {
	Name   string
	Addr   string    // host:port of its HTTP server
	Since  time.Time // when it began to count as failed
	Reason string    // such as "connection refused"
}

// maxRemembered limits Set.failures. Beyond it, the oldest failures are forgotten.
const maxRemembered = 1024

// failure records when and why a member failed, and the ID of its process.
type failure struct {
	process      uint64
	since        time.Time
	addr, reason string
}

// noteFailuresLocked remembers the members that the next snapshot lacks, unless they have left.
func (s *Set) noteFailuresLocked(next membership.Snapshot) {
	present := make(map[string]bool, len(next.Members))
	for _, m := range next.Members {
		present[m.Name] = true
		delete(s.failures, m.Name)
	}
	for _, m := range s.listed.Members {
		hasLeft := func(left membership.Member) bool { return left.Process == m.Process }
		if !present[m.Name] && !m.Draining && m.Protocol == s.cfg.WireVersion && !slices.ContainsFunc(next.Left, hasLeft) {
			s.failures[m.Name] = failure{m.Process, time.Now(), m.HTTPAddr, noAnswerFor(s.cfg.Patience)}
			s.explainLocked(listedTarget(m))
		}
	}
	if over := len(s.failures) - maxRemembered; over > 0 {
		byAge := slices.SortedFunc(maps.Keys(s.failures), func(a, b string) int {
			return s.failures[a].since.Compare(s.failures[b].since)
		})
		for _, name := range byAge[:over] {
			delete(s.failures, name)
		}
	}
}

// Lost returns the members that failed within the last LostFor, the latest first.
func (s *Set) Lost() []Lost {
	s.mu.Lock()
	defer s.mu.Unlock()
	var lost []Lost
	for name, f := range s.failures {
		// View.Members includes unreached members, so these are not listed as lost.
		if !slices.ContainsFunc(s.View().Members, func(m Member) bool { return m.Name == name }) && time.Since(f.since) < LostFor {
			lost = append(lost, Lost{Name: name, Addr: f.addr, Since: f.since, Reason: f.reason})
		}
	}
	slices.SortFunc(lost, func(a, b Lost) int { return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.Name, b.Name)) })
	return lost
}

// ForgetLost takes a member off the list of lost ones, and reports whether it was listed.
func (s *Set) ForgetLost(name string) bool {
	if !slices.ContainsFunc(s.Lost(), func(l Lost) bool { return l.Name == name }) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.failures, name)
	return true
}

// explainTimeout limits the request of explainLocked.
const explainTimeout = 500 * time.Millisecond

// explainLocked sends a request to p after mu is unlocked, to find out why p failed. Gossip only
// shows that p is unresponsive. The request's error distinguishes a dead process from a dead host.
//
// It does nothing while gossip lags: many live members are then declared dead, and these requests
// would add to the load.
func (s *Set) explainLocked(p Target) {
	if c := s.cluster.Load(); c != nil && c.Lags() {
		return
	}
	s.deferred = append(s.deferred, func() {
		s.cfg.Tasks.Go(func() {
			ctx, cancel := context.WithTimeout(s.cfg.Context, explainTimeout)
			defer cancel()
			r := PeekRequest("", p.Name, 0)
			r.Rare = true
			client := s.connect(p)
			defer client.Close()
			_, err := client.Do(ctx, *r)
			s.noteReason(p, err)
		})
	})
}

// noteReason sets the reason for p's failure from err, the result of explainLocked's request.
func (s *Set) noteReason(p Target, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f, ok := s.failures[p.Name]; ok && f.process == p.Process {
		f.reason = reasonOf(err, time.Since(f.since)+s.cfg.Patience)
		s.failures[p.Name] = f
	}
}

// reasonOf turns the error of a request to a failed member into a short text for operators. silent
// is how long the member has been unresponsive.
func reasonOf(err error, silent time.Duration) string {
	var timeout interface{ Timeout() bool }
	switch {
	case err == nil:
		return "responds to requests but not to gossip"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "connection closed"
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, context.Canceled):
		return noAnswerFor(silent)
	}
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		err = inner // the innermost error is the system's, such as "connection refused"
	}
	return printable(err.Error())
}

func noAnswerFor(silent time.Duration) string {
	return fmt.Sprintf("no response for %d s", max(1, int(silent.Round(time.Second)/time.Second)))
}

// printable replaces control characters, which could change what a terminal shows.
func printable(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
	return strings.ToValidUTF8(text[:min(len(text), maxReasonBytes)], "")
}
