package serve_test

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
)

// countLines returns how many ordinary lines a log has, and how many it reports as dropped.
func countLines(t *testing.T, log string) (kept, dropped uint64) {
	t.Helper()
	for text := range strings.Lines(log) {
		var line struct{ Dropped uint64 }
		if err := json.Unmarshal([]byte(text), &line); err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		if dropped += line.Dropped; line.Dropped == 0 {
			kept++
		}
	}
	return kept, dropped
}

func TestALogThatIsReadLosesNoLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := serve.OpenLog(&out, "json")
		for range 5 { // together more than the queue holds
			var wg sync.WaitGroup
			for range 10 {
				wg.Go(func() {
					for range 100 {
						log.Info().Msg(strings.Repeat("x", 1000))
					}
				})
			}
			synctest.Wait()
			wg.Wait()
		}
		log.Info().Msg("last")
		log.Close()
		if kept, dropped := countLines(t, out.String()); kept != 5001 || dropped != 0 {
			t.Errorf("%d lines were written and %d dropped, want 5001 and 0", kept, dropped)
		}
	})
}

func TestAStalledLogDropsLinesAndSaysHowMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 6000
		r, w := io.Pipe()
		log := serve.OpenLog(w, "json")
		for range lines {
			log.Info().Msg(strings.Repeat("x", 1000))
		}
		go func() { log.Close(); w.Close() }()
		text, _ := io.ReadAll(r)
		if kept, dropped := countLines(t, string(text)); dropped == 0 || kept+dropped != lines || dropped != log.Dropped() {
			t.Errorf("of %d lines, %d were written, %d reported as dropped, and %d counted", lines, kept, dropped, log.Dropped())
		}
	})
}

func TestAStalledLogDelaysTheExitByTwoSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		defer r.Close()
		log, began := serve.OpenLog(w, "console"), time.Now()
		log.Info().Msg("left")
		log.Close()
		if took := time.Since(began); took != 2*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// disk is a file on a disk that may be full.
type disk struct {
	content bytes.Buffer
	full    atomic.Bool
}

func (d *disk) Write(b []byte) (int, error) {
	if d.full.Load() {
		return 0, syscall.ENOSPC
	}
	return d.content.Write(b)
}

func TestLinesLostToFullDiskAreReportedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out disk
		log := serve.OpenLog(&out, "json")
		for _, full := range []bool{true, true, false} {
			out.full.Store(full)
			log.Info().Msg("a line")
			synctest.Wait()
		}
		log.Close()
		if kept, dropped := countLines(t, out.content.String()); kept != 1 || dropped != 2 {
			t.Errorf("%d lines were written and %d dropped, want 1 and 2", kept, dropped)
		}
	})
}
