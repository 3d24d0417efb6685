// Package audit lets package nodetest find out whether the values that a member shares among its
// callers are modified.
package audit

import (
	"cmp"
	"sync"
)

// maxBytes bounds the values that a Log keeps alive. Beyond it, the oldest are checked early.
const maxBytes = 256 << 20

// Log has the shared values of a cluster. The zero value is empty. It is safe for concurrent use.
type Log struct {
	mu     sync.Mutex // guards following
	values []value    // the oldest first
	bytes  int64
	first  error // that a check has returned
}

type value struct {
	bytes int64
	check func() error
}

// Add notes a value of some size. check returns an error if it has been modified.
func (l *Log) Add(bytes int64, check func() error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.values = append(l.values, value{bytes, check})
	l.bytes += bytes
	for l.bytes > maxBytes {
		l.checkOldestLocked()
	}
}

// Check returns the error of the first value that was modified.
func (l *Log) Check() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.values) > 0 {
		l.checkOldestLocked()
	}
	return l.first
}

func (l *Log) checkOldestLocked() {
	oldest := l.values[0]
	l.values[0] = value{}
	l.values = l.values[1:]
	l.bytes -= oldest.bytes
	l.first = cmp.Or(l.first, oldest.check())
}

// Setting is embedded in node.Config. It has no exported name, so it adds nothing to that API.
type Setting struct{ log *Log }

func (s *Setting) auditSetting() *Setting { return s }

// Config is a *node.Config.
type Config interface{ auditSetting() *Setting }

// Use has a node add its shared values to a Log. nil turns that off.
func Use(c Config, l *Log) { c.auditSetting().log = l }

// Of returns what Use has got, or nil.
func Of(c Config) *Log { return c.auditSetting().log }
