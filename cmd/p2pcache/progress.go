package main

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/schollz/progressbar/v3"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
)

// newBar returns a progress bar on standard error.
func (s *session) newBar(most int64, what string, options ...progressbar.Option) *progressbar.ProgressBar {
	return terminal.NewBar(s.cmd.ErrOrStderr(), most, what, options...)
}

// withProgress runs work and shows how much of most is done.
func (s *session) withProgress(most int64, what string, work func(done *atomic.Int64) error) error {
	bar := s.newBar(most, what, progressbar.OptionShowCount(), progressbar.OptionShowIts())
	return s.runWithBar(work, func(done int64) { _ = bar.Set64(done) }, bar)
}

// withTimeProgress runs work and shows how much of the time limit is over, and how many requests
// were answered.
func (s *session) withTimeProgress(limit time.Duration, work func(done *atomic.Int64) error) error {
	began := time.Now()
	bar := s.newBar(limit.Milliseconds(), "running")
	return s.runWithBar(work, func(done int64) {
		bar.Describe(fmt.Sprintf("%d requests", done))
		_ = bar.Set64(min(time.Since(began), limit).Milliseconds())
	}, bar)
}

// runWithBar runs work, and calls show at intervals. It ignores errors of the bar.
func (s *session) runWithBar(work func(done *atomic.Int64) error, show func(done int64), bar *progressbar.ProgressBar) error {
	var done atomic.Int64
	var wg sync.WaitGroup
	stop := make(chan struct{})
	wg.Go(func() {
		tick := time.NewTicker(terminal.BarInterval)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				return
			case <-tick.C:
				show(done.Load())
			}
		}
	})
	err := work(&done)
	close(stop)
	wg.Wait()
	_ = bar.Finish()
	return err
}
