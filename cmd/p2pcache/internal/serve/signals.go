package serve

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// sameSignalWindow is the time in which a second signal is taken for a repetition of the first.
// timeout(1), for one, sends a signal to both the process and its process group.
const sameSignalWindow = 100 * time.Millisecond

// errStopped ends a start or a reload because of a signal.
var errStopped = errors.New("the member is shutting down")

// stopSignals receives SIGTERM and SIGINT.
type stopSignals struct {
	ctx    context.Context // ends at the first signal, with the cause errStopped
	first  os.Signal       // valid once ctx has ended
	forced chan struct{}   // closed at the second signal

	// release lets further signals end the process. It is idempotent.
	release func()
}

// watchStopSignals handles the signals until release is called.
func watchStopSignals() *stopSignals {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithCancelCause(context.Background())
	s := &stopSignals{ctx: ctx, forced: make(chan struct{})}
	var watching sync.WaitGroup
	watching.Go(func() { s.watch(signals, cancel) })
	s.release = sync.OnceFunc(func() {
		signal.Stop(signals)
		close(signals)
		watching.Wait()
	})
	return s
}

func (s *stopSignals) watch(signals <-chan os.Signal, cancel context.CancelCauseFunc) {
	var firstAt time.Time
	for sig := range signals {
		if s.first == nil {
			s.first = sig
			firstAt = time.Now()
			cancel(errStopped)
		} else if time.Since(firstAt) > sameSignalWindow {
			close(s.forced)
			return
		}
	}
}

// interruptible calls read, which may block forever on a named pipe, a device or a network file
// system. If ctx ends, and read does not return within grace, it returns the cause of ctx. Such a
// read cannot be cancelled and stays behind, so it must not touch the server's state.
func interruptible[T any](ctx context.Context, grace time.Duration, read func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := read()
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
	}
	select {
	case r := <-done:
		return r.value, r.err
	case <-time.After(grace):
		var zero T
		return zero, context.Cause(ctx)
	}
}

// await is interruptible for a read without a result, and without a grace period.
func await(ctx context.Context, read func()) error {
	_, err := interruptible(ctx, 0, func() (struct{}, error) {
		read()
		return struct{}{}, nil
	})
	return err
}
