package membership

import (
	"errors"
	"hash/maphash"
	"maps"
	"net/netip"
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

	mu sync.Mutex // guards the field below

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
		causes: make(map[string]*lineCount),
	}
}

// line logs a line, unless the cause has had most lines already. See logLine for send.
func (l *boundedLog) line(level zerolog.Level, cause string, most int, send func(*zerolog.Event)) {
	if l.allow(level, cause, most) {
		l.enqueue(level, cause, send)
	}
}

// enqueue passes a line to writeLoop, or omits it if too many wait.
func (l *boundedLog) enqueue(level zerolog.Level, cause string, send func(*zerolog.Event)) {
	if level < max(l.log.GetLevel(), zerolog.GlobalLevel()) {
		return
	}
	select {
	case l.lines <- logLine{level, send}:
	default:
		l.omit(level, cause)
	}
}

// writeLoop writes the lines, and how many were omitted in each logPeriod, until close.
func (l *boundedLog) writeLoop() {
	defer close(l.ended)
	periods := time.NewTicker(logPeriod)
	defer periods.Stop()
	for {
		select {
		case line := <-l.lines:
			l.write(line)
		case <-periods.C:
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

// allow counts a line of the cause, and reports whether it may be written.
func (l *boundedLog) allow(level zerolog.Level, cause string, most int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	count := l.countLocked(level, cause)
	if count.written >= most {
		count.omitted++
		return false
	}
	count.written++
	return true
}

// omit counts a line that is not written.
func (l *boundedLog) omit(level zerolog.Level, cause string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.countLocked(level, cause).omitted++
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
				e.Int("times", count.omitted).Msg(cause + ": again, and not logged each time")
			}})
		}
	}
}

// printable returns the first most bytes of text, without characters that a terminal would
// interpret.
func printable(text string, most int) string {
	clean := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, strings.ToValidUTF8(text[:min(len(text), most)], ""))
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

// Limits of the memory that strangers can fill.
const (
	maxQueuedEvents = 64   // events that wait to be logged
	maxLoggedKeys   = 4096 // keys of events that were logged
)

type eventKind int

const (
	eventRefused      eventKind = iota // another member has sent something invalid
	eventConflict                      // two members claim one name
	eventStranger                      // no member would send this packet or stream
	eventNameTaken                     // another member has this one's name
	eventUnreached                     // a member cannot be reached at its address
	eventOtherCluster                  // gossip is for a member of another cluster that had this address
)

// logEvent is something that is counted each time, but logged only once.
type logEvent struct {
	kind   eventKind
	level  zerolog.Level
	text   string
	name   string // of the member concerned, if any
	addr   string // its gossip address, or the IP of a stranger
	holder string // for a conflict: gossip address of the member that has the name
	err    error  // reason for a refusal
}

// queueLog counts e, and queues it to be logged by publishLoop. Only the first event with a key is
// logged.
func (t *table) queueLog(key string, e logEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch e.kind {
	case eventRefused:
		t.stats.Refused++
	case eventConflict:
		t.stats.Conflicts++
	case eventStranger:
		t.stats.Strangers++
	}
	if t.logQueue.add(key, e) {
		signal(t.changed)
	}
}

// logStranger logs a packet or stream that the filter has refused.
func (t *table) logStranger(from netip.Addr, why error) {
	t.queueLog("stranger "+from.String()+why.Error(), logEvent{
		kind: eventStranger, level: zerolog.WarnLevel, text: "stranger refused", addr: from.String(), err: why,
	})
}

func (t *table) counts() Stats {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stats
}

// logQueue holds events until publishLoop logs them. Guarded by table.mu.
type logQueue struct {
	log        *boundedLog // limits the events and counts those omitted
	events     []logEvent
	seed       maphash.Seed
	loggedKeys map[uint64]struct{} // hashes, because keys may be long
}

func newLogQueue(log *boundedLog) *logQueue {
	return &logQueue{log: log, seed: maphash.MakeSeed(), loggedKeys: make(map[uint64]struct{})}
}

// add reports whether e was queued. It is not if its key was logged before, or if there are too
// many events. Repeated events of strangers are counted as omitted lines.
func (q *logQueue) add(key string, e logEvent) bool {
	hash := maphash.String(q.seed, key)
	_, seen := q.loggedKeys[hash]
	switch {
	case seen && e.kind != eventStranger:
		return false
	case seen, len(q.events) >= maxQueuedEvents:
		q.log.omit(e.level, e.cause())
		return false
	case !q.log.allow(e.level, e.cause(), fewLines):
		return false // the key is not recorded, so it may be logged later
	}
	if len(q.loggedKeys) >= maxLoggedKeys {
		clear(q.loggedKeys)
	}
	q.loggedKeys[hash] = struct{}{}
	q.events = append(q.events, e)
	return true
}

func (q *logQueue) takeAll() []logEvent {
	events := q.events
	q.events = nil
	return events
}

// cause returns the text by which boundedLog counts the event.
func (e logEvent) cause() string {
	if e.kind == eventUnreached { // text contains an address
		return "cannot reach a member"
	}
	return e.text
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
	line.Err(printableError(e.err)).Msg(e.text)
}
