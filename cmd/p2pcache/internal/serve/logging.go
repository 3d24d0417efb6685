package serve

import (
	"bytes"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
)

// logTime is the format of times in log lines: RFC 3339 with milliseconds.
const logTime = "2006-01-02T15:04:05.000Z07:00"

// nodeLog is the log of a node. Logging never waits for the reader.
type nodeLog struct {
	zerolog.Logger
	name  *memberName
	level *logLevel
	hold  *logHold // in front of queue
	queue *logQueue

	// first bypasses hold. Its time is that of began, so that the times stay in order.
	first zerolog.Logger
	began time.Time // the start or restart of the server
}

// openLog returns a log that writes to out. The caller must flush it.
func openLog(out io.Writer, format string, level zerolog.Level, name string) *nodeLog {
	l, color := &nodeLog{name: newMemberName(name), level: newLogLevel(level)}, wantsColor(out)
	l.queue = newLogQueue(out, func(dropped uint64) []byte {
		var line bytes.Buffer
		log := l.newLogger(&line, format, color, time.Now)
		log.Error().Uint64("dropped", dropped).Msg("dropped log lines because standard error was blocked or failing")
		return line.Bytes()
	})
	l.hold = &logHold{queue: l.queue}
	l.Logger = l.newLogger(l.hold, format, color, time.Now)
	l.began = time.Now()
	l.first = l.newLogger(l.queue, format, color, func() time.Time { return l.began })
	return l
}

// flush waits until the lines so far are written, also those that were held, but at most
// outputWait.
func (l *nodeLog) flush() {
	l.hold.release()
	l.queue.flush()
}

// newLogger returns a logger that writes to out and adds the node's name to each line.
func (l *nodeLog) newLogger(out io.Writer, format string, color bool, now func() time.Time) zerolog.Logger {
	if format == config.LogConsole {
		out = zerolog.ConsoleWriter{
			Out: out, NoColor: !color, TimeFormat: logTime, FieldsOrder: []string{"node"},
			FormatPrepare: sanitizeLine,
		}
	} else {
		out = sanitize.JSON(out)
	}
	return zerolog.New(out).Hook(stamp{l.name, l.level, now})
}

// sanitizeLine makes the message and the lists of a log line safe for a terminal. zerolog quotes
// the other fields.
func sanitizeLine(line map[string]any) error {
	if message, ok := line[zerolog.MessageFieldName].(string); ok {
		line[zerolog.MessageFieldName] = sanitize.Text(message)
	}
	for _, field := range line {
		list, _ := field.([]any)
		for i, item := range list {
			if text, ok := item.(string); ok {
				list[i] = sanitize.Line(text)
			}
		}
	}
	return nil
}

// logLevel is the lowest level that is logged. It can be changed and is safe for concurrent use.
type logLevel struct{ now atomic.Int32 }

func newLogLevel(level zerolog.Level) *logLevel {
	l := &logLevel{}
	l.set(level)
	return l
}

func (l *logLevel) set(level zerolog.Level) { l.now.Store(int32(level)) }

func (l *logLevel) allows(level zerolog.Level) bool { return level >= zerolog.Level(l.now.Load()) }

// wantsColor reports whether to use colours: on terminals, unless NO_COLOR is set (see
// no-color.org).
func wantsColor(out io.Writer) bool {
	return terminal.IsTerminal(out) && os.Getenv("NO_COLOR") == ""
}

// memberName is the node's name in log lines. It is provisional until the node has chosen its name.
// It is safe for concurrent use.
type memberName struct{ text atomic.Value }

func newMemberName(text string) *memberName {
	n := &memberName{}
	n.set(text)
	return n
}

func (n *memberName) set(text string) { n.text.Store(text) }

// stamp adds the time and the node's name to each log line, and drops lines below the level.
type stamp struct {
	name  *memberName
	level *logLevel
	now   func() time.Time
}

// Run implements zerolog.Hook.
func (s stamp) Run(e *zerolog.Event, level zerolog.Level, _ string) {
	if !s.level.allows(level) {
		e.Discard()
		return
	}
	e.Str(zerolog.TimestampFieldName, s.now().Format(logTime)).Str("node", s.name.text.Load().(string))
}
