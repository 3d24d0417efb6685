package asynclog_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/asynclog"
)

func TestBlockedLogDropsLinesWithoutDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		q := asynclog.New(zerolog.New(writer))
		log, began := q.Logger(), time.Now()
		for i := range 1100 {
			log.Info().Msgf("line %d", i)
			synctest.Wait()
		}
		if q.Flush(); time.Since(began) != time.Second {
			t.Errorf("logging and Flush took %v", time.Since(began))
		}
		go func() { q.Flush(); writer.Close() }()
		written, _ := io.ReadAll(reader)
		lines := strings.Split(strings.TrimSpace(string(written)), "\n")
		for i, l := range lines {
			if !strings.Contains(l, fmt.Sprintf(`"line %d"`, i)) {
				t.Fatalf("line %d is %s", i, l)
			}
		}
		if last := lines[len(lines)-1]; !strings.Contains(last, fmt.Sprint(`"dropped_lines":`, 1100-len(lines))) {
			t.Errorf("the last of %d lines is %s", len(lines), last)
		}
	})
}

func TestLineMatchesUnderlyingLogger(t *testing.T) {
	write := func(wrap func(zerolog.Logger) (zerolog.Logger, func())) string {
		var written strings.Builder
		log, flush := wrap(zerolog.New(&written).Level(zerolog.InfoLevel).With().Str("app", "shop").Logger())
		log.Debug().Msg("too low")
		log.Warn().Str("key", "a\"\n<\u2028").Uint64("hash", 1<<64-1).Strs("members", []string{"a", "b"}).
			Err(errors.New("failed")).Dur("took_ms", 1500*time.Microsecond).Msg("100 %\t\"ä\"")
		flush()
		return written.String()
	}
	want := write(func(l zerolog.Logger) (zerolog.Logger, func()) { return l, func() {} })
	got := write(func(l zerolog.Logger) (zerolog.Logger, func()) { q := asynclog.New(l); return q.Logger(), q.Flush })
	if got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}
