package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/asynclog"
)

// Slog adapts a [slog.Logger] for use as [Config.Logger]. Log fields become attributes: durations
// and times keep their types, and an error becomes an error with the same text. Lines at a level
// that l does not enable are not formatted. If l is nil, the logger discards everything.
func Slog(l *slog.Logger) zerolog.Logger {
	if l == nil {
		return zerolog.Nop()
	}
	w := slogWriter{l}
	return zerolog.New(w).Sample(w)
}

// defaultLogger writes to the logger that is slog's default at the time of each line.
func defaultLogger(level zerolog.Level) zerolog.Logger {
	var w slogWriter
	return zerolog.New(w).Sample(w).Level(level)
}

// slogWriter writes the events of zerolog, which are JSON objects, to a slog.Handler.
type slogWriter struct {
	to *slog.Logger // nil for the default one
}

func (w slogWriter) handler() slog.Handler { return cmp.Or(w.to, slog.Default()).Handler() }

// Sample implements zerolog.Sampler. An event that is not sampled costs nothing.
func (w slogWriter) Sample(level zerolog.Level) bool {
	return w.handler().Enabled(context.Background(), slogLevel(level))
}

// Write implements io.Writer.
func (w slogWriter) Write(event []byte) (int, error) { return w.WriteLevel(zerolog.NoLevel, event) }

// WriteLevel implements zerolog.LevelWriter. It checks the level again, because the node's packages
// replace the sampler where they limit how much they log.
func (w slogWriter) WriteLevel(level zerolog.Level, event []byte) (int, error) {
	if !w.Sample(level) {
		return len(event), nil
	}
	record := slog.NewRecord(time.Now(), slogLevel(level), "", 0)
	err := asynclog.EachField(event, func(name string, value any) error {
		text, _ := value.(string)
		switch name {
		case zerolog.MessageFieldName:
			record.Message = text
		case zerolog.ErrorFieldName:
			record.AddAttrs(slog.Any(name, errors.New(text)))
		default:
			record.AddAttrs(attribute(name, value))
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return len(event), w.handler().Handle(context.Background(), record)
}

// slogLevel returns the level of slog for one of zerolog. Both space their levels evenly, so trace
// is as far below debug as debug is below info.
func slogLevel(level zerolog.Level) slog.Level {
	const step = slog.LevelWarn - slog.LevelInfo
	if level == zerolog.NoLevel {
		return slog.LevelInfo
	}
	return slog.LevelInfo + slog.Level(level-zerolog.InfoLevel)*step
}

// attribute returns a field with the type that it had before it became JSON.
func attribute(name string, value any) slog.Attr {
	switch v := value.(type) {
	case string:
		if at, err := time.Parse(time.RFC3339, v); err == nil {
			return slog.Time(name, at)
		}
	case json.Number:
		return number(name, v)
	}
	return slog.Any(name, value)
}

// number returns a number as a duration if its name ends in _ms, as those of durations do in this
// module.
func number(name string, n json.Number) slog.Attr {
	float, _ := n.Float64() // zerolog wrote it
	if name, ok := strings.CutSuffix(name, "_ms"); ok {
		return slog.Duration(name, time.Duration(float*float64(zerolog.DurationFieldUnit)))
	}
	if whole, err := n.Int64(); err == nil {
		return slog.Int64(name, whole)
	}
	return slog.Float64(name, float)
}
