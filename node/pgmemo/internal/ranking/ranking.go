// Package ranking bounds the size and the cost of the lists of queries in a node's Stats.
package ranking

import (
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// MaxLength is the length of the longest list.
	MaxLength = 50

	maxTextBytes = 2000

	// reuseFactor is how long a list is reused, as a multiple of the time that it took. To rank
	// endless distinct texts then takes 1 % of a core, however often the node's Stats are read.
	reuseFactor = 100
)

// List keeps the last result of a ranking. The zero value is ready to use. It is safe for
// concurrent use.
type List[T any] struct {
	mu         sync.Mutex // guards following
	last       []T
	validUntil time.Time
}

// Get returns a copy of the list. It calls rank if that is due.
func (l *List[T]) Get(rank func() []T) []T {
	l.mu.Lock()
	defer l.mu.Unlock()
	if began := time.Now(); !began.Before(l.validUntil) {
		l.last = rank()
		l.validUntil = began.Add(reuseFactor * time.Since(began))
	}
	return slices.Clone(l.last)
}

// Excerpt is a text without its middle, if it is long. The queries of an ORM often differ only at
// the end, after a long list of columns. Excerpts are comparable, and copy no text.
type Excerpt struct{ head, tail string }

// ExcerptOf returns the part of a text that is shown.
func ExcerptOf(text string) Excerpt {
	if len(text) <= maxTextBytes {
		return Excerpt{head: text}
	}
	const half = maxTextBytes / 2
	return Excerpt{head: text[:half], tail: text[len(text)-half:]}
}

// String returns valid UTF-8.
func (e Excerpt) String() string {
	text := e.head
	if e.tail != "" {
		text += " … " + e.tail
	}
	return strings.ToValidUTF8(text, "")
}
