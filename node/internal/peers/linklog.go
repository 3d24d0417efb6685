package peers

import (
	"maps"
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// repeatAfter is how long duplicates of a log line about a member's connections are suppressed.
const repeatAfter = time.Minute

// LinkLog deduplicates the logs of peer clients. A client logs a problem once, but each check of an
// off-ring member uses a new client. The zero value is ready to use, and safe for concurrent use.
type LinkLog struct {
	mu    sync.Mutex          // guards following
	last  map[string]linkLine // by member
	swept time.Time           // when old lines were last dropped
}

type linkLine struct {
	text string
	at   time.Time
}

// For returns a child of log that adds the member's name and address, and drops repeated lines.
func (l *LinkLog) For(m Member, log zerolog.Logger) zerolog.Logger {
	dropRepeated := func(e *zerolog.Event, _ zerolog.Level, text string) {
		if l.isRepeated(m.Name, text) {
			e.Discard()
		}
	}
	return log.With().Str("member", m.Name).Str("addr", m.HTTPAddr).Logger().Hook(zerolog.HookFunc(dropRepeated))
}

// isRepeated reports whether text was the last line about a member, not long ago. Otherwise it
// remembers the line.
func (l *LinkLog) isRepeated(member, text string) bool {
	isOld := func(_ string, line linkLine) bool { return time.Since(line.at) >= repeatAfter }
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.last[member]; last.text == text && !isOld(member, last) {
		return true
	}
	if l.last == nil {
		l.last = make(map[string]linkLine)
	}
	if time.Since(l.swept) >= repeatAfter {
		maps.DeleteFunc(l.last, isOld)
		l.swept = time.Now()
	}
	l.last[member] = linkLine{text, time.Now()}
	return false
}
