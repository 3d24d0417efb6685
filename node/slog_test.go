package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
)

func ExampleSlog() {
	program := slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{ReplaceAttr: withoutTime}))
	logger := node.Slog(program.With("part", "cache"))
	n, err := node.New(node.Config{Logger: logger})
	if err != nil {
		panic(err)
	}
	defer n.Close()
	logger.Warn().Str("member", "node2").Dur("for_ms", 2*time.Second).Msg("a line as the node logs it")
	// Output: level=WARN msg="a line as the node logs it" part=cache member=node2 for=2s
}

func withoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}

// records collects what a logger is given.
type records struct {
	slog.Handler
	level slog.LevelVar
	all   []slog.Record
}

func (r *records) Enabled(_ context.Context, level slog.Level) bool { return level >= r.level.Level() }

func (r *records) Handle(_ context.Context, record slog.Record) error {
	r.all = append(r.all, record)
	return nil
}

func TestSlogGetsFieldsWithTheirTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := &records{}
		logger := node.Slog(slog.New(got))
		began := time.Now()
		time.Sleep(time.Hour)
		logger.Warn().Str("member", "b\"\n").Int("times", -3).Float64("share", 0.5).Bool("alone", true).Dur("took_ms", 1500*time.Microsecond).
			Time("began", began).Err(errors.New("no route")).Strs("members", []string{"a", "b"}).Msg("cannot reach it")
		if len(got.all) != 1 {
			t.Fatalf("%d records, want one", len(got.all))
		}
		r := got.all[0]
		if r.Level != slog.LevelWarn || r.Message != "cannot reach it" || !r.Time.Equal(began.Add(time.Hour)) {
			t.Errorf("%v %q at %v", r.Level, r.Message, r.Time)
		}
		var attrs []string
		r.Attrs(func(a slog.Attr) bool {
			attrs = append(attrs, fmt.Sprintf("%s %s %q", a.Value.Kind(), a.Key, a.Value))
			if err, ok := a.Value.Any().(error); (a.Key == "error") != ok || ok && err.Error() != "no route" {
				t.Errorf("%s is a %T", a.Key, a.Value.Any())
			}
			return true
		})
		want := []string{
			`String member "b\"\n"`, `Int64 times "-3"`, `Float64 share "0.5"`, `Bool alone "true"`, `Duration took "1.5ms"`,
			fmt.Sprintf(`Time began %q`, slog.TimeValue(began)), `Any error "no route"`, `Any members "[a b]"`,
		}
		if strings.Join(attrs, "\n") != strings.Join(want, "\n") {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(attrs, "\n"), strings.Join(want, "\n"))
		}
	})
}

func TestSlogKeepsTheOrderOfLevels(t *testing.T) {
	got := &records{}
	got.level.Set(-100)
	logger := node.Slog(slog.New(got))
	for _, level := range []zerolog.Level{zerolog.TraceLevel, zerolog.DebugLevel, zerolog.InfoLevel, zerolog.NoLevel, zerolog.WarnLevel, zerolog.ErrorLevel} {
		logger.WithLevel(level).Msg("")
	}
	var levels []slog.Level
	for _, r := range got.all {
		levels = append(levels, r.Level)
	}
	if want := "[DEBUG-4 DEBUG INFO INFO WARN ERROR]"; fmt.Sprint(levels) != want {
		t.Errorf("%v, want %s", levels, want)
	}
}

func TestSlogFollowsALevelThatChanges(t *testing.T) {
	got := &records{}
	logger := node.Slog(slog.New(got))
	limited := logger.Sample(&zerolog.BurstSampler{Burst: 10, Period: time.Second}) // as the node has
	log := func() {
		logger.Debug().Msg("")
		limited.Debug().Msg("")
	}
	log()
	if len(got.all) != 0 {
		t.Errorf("%d records of a level that is off", len(got.all))
	}
	got.level.Set(slog.LevelDebug)
	log()
	if len(got.all) != 2 {
		t.Errorf("%d records, want 2 once the level is on", len(got.all))
	}
}

func TestALevelThatIsOffCostsNoMemory(t *testing.T) {
	logger := node.Slog(slog.New(&records{}))
	if allocs := testing.AllocsPerRun(100, func() { logger.Debug().Str("member", "a").Msg("here") }); allocs != 0 {
		t.Errorf("%v allocations for nothing", allocs)
	}
	discard := node.Slog(nil)
	discard.Error().Msg("discarded")
}

func BenchmarkSlog(b *testing.B) {
	for _, level := range []slog.Level{slog.LevelInfo, slog.LevelWarn} {
		b.Run(level.String(), func(b *testing.B) {
			var out bytes.Buffer
			logger := node.Slog(slog.New(slog.NewJSONHandler(&out, &slog.HandlerOptions{Level: level})))
			b.ReportAllocs()
			for b.Loop() {
				out.Reset()
				logger.Info().Str("member", "a").Int("times", 3).Msg("here")
			}
		})
	}
}
