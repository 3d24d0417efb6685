package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const (
	// exitGrace is how long a command may take to end by itself after SIGTERM or SIGINT.
	exitGrace = 3 * time.Second

	// lastLineTimeout limits the wait for the last line, because standard error may be a full pipe.
	lastLineTimeout = 250 * time.Millisecond
)

// catchInterrupt returns a context that ends on SIGTERM or SIGINT. The process exits exitGrace
// later, whatever it is blocked in, even if release was called meanwhile. Before a signal, release
// restores the default action, which ends the process immediately.
//
// No command but serve may catch these signals in another way, so that all of them end promptly.
func catchInterrupt(parent context.Context) (ctx context.Context, release func()) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() { // ends with release, or with the process
		select {
		case <-signals:
			// Further signals are ignored: timeout(1) and sudo deliver one twice, and the second
			// must not end the command before it has printed how to resume.
		case <-ctx.Done():
			signal.Stop(signals)
			if len(signals) == 0 {
				return
			}
		}
		time.AfterFunc(exitGrace, forceExit)
		cancel()
	}()
	return ctx, cancel
}

func forceExit() {
	time.AfterFunc(lastLineTimeout, func() { os.Exit(exitFailed) })
	fmt.Fprintf(os.Stderr, "p2pcache: interrupted; forcing the exit, because the command is still blocked after %v\n", exitGrace)
	os.Exit(exitFailed)
}
