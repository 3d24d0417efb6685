// Package logqueue writes log lines in the background. The writer of a log may block, as a pipe
// does that nobody reads. A goroutine that holds a slot or a lock must not block with it.
package logqueue

import (
	"bytes"
	"encoding/json"
	"sync"
	"time"

	"github.com/rs/zerolog"
)

const (
	// maxLines is how many lines may wait. Further ones are dropped.
	maxLines = 1024

	// flushTimeout is how long Flush waits for a log that blocks.
	flushTimeout = time.Second
)

// Queue holds lines that wait for their log. Its methods may be called concurrently.
type Queue struct {
	to zerolog.Logger

	mu    sync.Mutex // guards following
	lines []line
	idle  chan struct{} // closed when the goroutine that writes has ended; nil if there is none
}

type line struct {
	event   *zerolog.Event
	message string
	dropped int // how many lines were dropped after this one
}

// New returns a queue in front of a logger.
func New(to zerolog.Logger) *Queue { return &Queue{to: to} }

// Logger returns a logger that never waits. Its lines keep their order. If too many are waiting, a
// line is dropped, and counted in the field dropped_lines of the last one that waits.
func (q *Queue) Logger() zerolog.Logger { return zerolog.New(q).Level(q.to.GetLevel()) }

// Write implements io.Writer.
func (q *Queue) Write(event []byte) (int, error) { return q.WriteLevel(zerolog.NoLevel, event) }

// WriteLevel implements zerolog.LevelWriter. A zerolog.Logger does not give away its writer, so the
// fields are copied to an event of that logger.
func (q *Queue) WriteLevel(level zerolog.Level, event []byte) (int, error) {
	l := line{event: q.to.WithLevel(level)}
	if !l.event.Enabled() {
		return len(event), nil
	}
	err := EachField(event, l.addField)
	q.add(l)
	return len(event), err
}

// read copies the fields of a JSON object, in their order.
func (l *line) addField(name string, value json.RawMessage) error {
	if name == zerolog.MessageFieldName {
		return json.Unmarshal(value, &l.message)
	}
	l.event.RawJSON(name, value)
	return nil
}

// EachField calls f with each field of an event of zerolog but its level, in their order, until the
// first error. If V is any, a number is a json.Number.
func EachField[V any](event []byte, f func(name string, value V) error) error {
	d := json.NewDecoder(bytes.NewReader(event))
	d.UseNumber()
	_, err := d.Token() // the brace
	for err == nil && d.More() {
		var name json.Token
		var value V
		if name, err = d.Token(); err == nil {
			err = d.Decode(&value)
		}
		if err == nil && name != zerolog.LevelFieldName {
			err = f(name.(string), value)
		}
	}
	return err
}

func (q *Queue) add(l line) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.lines) == maxLines {
		q.lines[maxLines-1].dropped++
		return
	}
	q.lines = append(q.lines, l)
	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.write()
	}
}

// write writes lines until none is waiting.
func (q *Queue) write() {
	for l, ok := q.next(); ok; l, ok = q.next() {
		if l.dropped > 0 {
			l.event.Int("dropped_lines", l.dropped)
		}
		l.event.Msg(l.message)
	}
}

func (q *Queue) next() (line, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.lines) == 0 {
		close(q.idle)
		q.lines, q.idle = nil, nil
		return line{}, false
	}
	first := q.lines[0]
	q.lines = q.lines[1:]
	return first, true
}

// Flush waits until all lines are written, for a second at most.
func (q *Queue) Flush() {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
	case <-time.After(flushTimeout):
	}
}
