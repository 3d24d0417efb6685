package membership

import (
	"cmp"
	"errors"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/rs/zerolog"
)

const (
	// fewLines limits the log lines of one cause in a logPeriod. A flood then writes about 10 MB a
	// day.
	fewLines = 20

	// manyLines is the limit for lines that a large cluster writes in normal operation, when
	// members come and go, and for debug lines of memberlist.
	manyLines = 256

	logPeriod = time.Minute

	// maxLoggedError limits the text of an error in bytes. It may quote what others have sent.
	maxLoggedError = 400

	// maxQueuedLines limits the lines that wait for a slow logger. Further ones count as omitted.
	maxQueuedLines = 1024

	// maxLoggedKeys limits the keys of once, because strangers can cause new ones.
	maxLoggedKeys = 4096

	// maxLogFlush is how long Close waits for the logger.
	maxLogFlush = time.Second
)

// boundedLog writes the log lines of this package. Anybody on the network can cause some, so it
// limits the lines of each cause in a logPeriod, and then logs how many it has omitted.
//
// Only writeLoop calls the logger, which may block. So the other methods may be called under any
// lock, as memberlist does, and a log that nobody reads stops neither gossip nor Close.
type boundedLog struct {
	log       zerolog.Logger
	lines     chan logLine
	closing   chan struct{} // closed when writeLoop must write the rest and end
	ended     chan struct{} // closed when it has ended
	abandoned atomic.Bool   // close has stopped waiting for it
	seed      maphash.Seed

	mu         sync.Mutex      // guards the fields below
	loggedKeys map[uint64]bool // hashes of the keys of once, which may be long

	// causes counts lines since the last logOmitted. The keys are texts of this package, never a
	// stranger's, so there are few.
	causes map[string]*lineCount
}

// logLine is a line that waits for writeLoop. send adds the fields and the message. It runs later,
// so it must use only values that do not change.
type logLine struct {
	level zerolog.Level
	send  func(*zerolog.Event)
}

type lineCount struct {
	level            zerolog.Level
	written, omitted int
}

func newBoundedLog(l zerolog.Logger) *boundedLog {
	return &boundedLog{
		log: l, lines: make(chan logLine, maxQueuedLines), closing: make(chan struct{}), ended: make(chan struct{}),
		seed: maphash.MakeSeed(), loggedKeys: make(map[uint64]bool), causes: make(map[string]*lineCount),
	}
}

// line logs a line, unless the cause has reached its limit in this logPeriod. See logLine for send.
func (l *boundedLog) line(level zerolog.Level, cause string, limit int, send func(*zerolog.Event)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lineLocked(level, cause, limit, send)
}

// once logs e, unless an event with that key was logged before. If the cause has had fewLines
// already, e is omitted, and the next event with the key counts as the first.
func (l *boundedLog) once(key string, e logEvent) {
	hash := maphash.String(l.seed, key)
	cause := cmp.Or(e.cause, e.text)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loggedKeys[hash] {
		if e.countRepeats {
			l.countLocked(e.level, cause).omitted++
		}
		return
	}
	if l.lineLocked(e.level, cause, fewLines, e.send) {
		if len(l.loggedKeys) >= maxLoggedKeys {
			clear(l.loggedKeys)
		}
		l.loggedKeys[hash] = true
	}
}

// lineLocked passes a line to writeLoop, or omits it if too many wait. It returns false if the
// cause has reached its limit.
func (l *boundedLog) lineLocked(level zerolog.Level, cause string, limit int, send func(*zerolog.Event)) bool {
	count := l.countLocked(level, cause)
	if count.written >= limit {
		count.omitted++
		return false
	}
	count.written++
	if level >= max(l.log.GetLevel(), zerolog.GlobalLevel()) {
		select {
		case l.lines <- logLine{level, send}:
		default:
			count.omitted++
		}
	}
	return true
}

// writeLoop writes the lines, and how many were omitted in each logPeriod, until close.
func (l *boundedLog) writeLoop() {
	defer close(l.ended)
	periods := time.Tick(logPeriod)
	for {
		select {
		case line := <-l.lines:
			l.write(line)
		case <-periods:
			l.logOmitted()
		case <-l.closing:
			for range len(l.lines) {
				l.write(<-l.lines)
			}
			l.logOmitted()
			return
		}
	}
}

func (l *boundedLog) write(line logLine) {
	if !l.abandoned.Load() {
		line.send(l.log.WithLevel(line.level))
	}
}

// close waits until writeLoop has written the rest, but at most for maxLogFlush. After that,
// writeLoop ends when the logger returns, and writes nothing more.
func (l *boundedLog) close() {
	close(l.closing)
	select {
	case <-l.ended:
	case <-time.After(maxLogFlush):
		l.abandoned.Store(true)
	}
}

func (l *boundedLog) countLocked(level zerolog.Level, cause string) *lineCount {
	count := l.causes[cause]
	if count == nil {
		count = &lineCount{level: level}
		l.causes[cause] = count
	}
	return count
}

// logOmitted logs how many lines were omitted, and resets the counts.
func (l *boundedLog) logOmitted() {
	l.mu.Lock()
	causes := l.causes
	l.causes = make(map[string]*lineCount)
	l.mu.Unlock()
	for _, cause := range slices.Sorted(maps.Keys(causes)) {
		if count := causes[cause]; count.omitted > 0 {
			l.write(logLine{count.level, func(e *zerolog.Event) {
				e.Int("times", count.omitted).Msg(cause + " (repeated messages suppressed)")
			}})
		}
	}
}

// printable returns up to maxBytes of text, without characters that a terminal would
// interpret.
func printable(text string, maxBytes int) string {
	clean := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, strings.ToValidUTF8(text[:min(len(text), maxBytes)], ""))
	return strings.TrimSpace(clean)
}

// printableError returns an error with the printable text of err. memberlist quotes what others
// have sent in its errors.
func printableError(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(printable(err.Error(), maxLoggedError))
}

// logEvent is something that may happen again and again, but is logged only once.
type logEvent struct {
	level  zerolog.Level
	text   string
	cause  string // by which lines are counted, if text has a part that varies
	name   string // of the member concerned, if any
	addr   string // its gossip address, or the IP of a stranger
	holder string // for a conflict: gossip address of the member that has the name
	err    error  // reason for a refusal

	fields       func(*zerolog.Event) // adds further fields; may be nil
	countRepeats bool                 // repetitions count as omitted lines
}

func (e logEvent) send(line *zerolog.Event) {
	if e.name != "" {
		line = line.Str("member", printable(e.name, maxNameBytes))
	}
	if e.addr != "" {
		line = line.Str("gossip", e.addr)
	}
	if e.holder != "" {
		line = line.Str("holder", e.holder)
	}
	if e.fields != nil {
		e.fields(line)
	}
	line.Err(printableError(e.err)).Msg(e.text)
}
