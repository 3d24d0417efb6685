// Package asynclog puts a queue in front of an embedder's zerolog.Logger, which may block.
package asynclog

import (
	"bytes"
	"encoding/json"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/logqueue"
)

const (
	// maxLines is how many lines may wait. Further ones are dropped.
	maxLines = 1024

	// flushTimeout is how long Flush waits for a log that blocks.
	flushTimeout = time.Second
)

// Log forwards lines to a logger in the background. It is safe for concurrent use.
type Log struct {
	to    zerolog.Logger
	queue *logqueue.Queue[line]
}

type line struct {
	event   *zerolog.Event
	message string
}

// New returns a Log in front of a logger.
func New(to zerolog.Logger) *Log { return &Log{to: to, queue: logqueue.New(maxLines, send)} }

// Logger returns a logger that never waits. Its lines keep their order. If too many are waiting, a
// line is dropped, and counted in the field dropped_lines of the last one that waits.
func (l *Log) Logger() zerolog.Logger { return zerolog.New(l).Level(l.to.GetLevel()) }

// Flush waits until the lines so far are written, for a second at most.
func (l *Log) Flush() { l.queue.Flush(flushTimeout) }

// Write implements io.Writer.
func (l *Log) Write(event []byte) (int, error) { return l.WriteLevel(zerolog.NoLevel, event) }

// WriteLevel implements zerolog.LevelWriter. A zerolog.Logger does not expose its writer, so the
// fields are copied to an event of that logger.
func (l *Log) WriteLevel(level zerolog.Level, event []byte) (int, error) {
	copied := line{event: l.to.WithLevel(level)}
	if !copied.event.Enabled() {
		return len(event), nil
	}
	err := EachField(event, copied.addField)
	l.queue.Add(copied, 1)
	return len(event), err
}

func (l *line) addField(name string, value json.RawMessage) error {
	if name == zerolog.MessageFieldName {
		return json.Unmarshal(value, &l.message)
	}
	l.event.RawJSON(name, value)
	return nil
}

func send(lines []line, dropped int) {
	if dropped > 0 {
		lines[len(lines)-1].event.Int("dropped_lines", dropped)
	}
	for _, l := range lines {
		l.event.Msg(l.message)
	}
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
