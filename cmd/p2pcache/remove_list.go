package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keylist"
)

// removeCallers is how many keys of a list are removed at a time.
const removeCallers = 16

// removeGrace is how long invalidations in flight may take after an interruption. The rest of
// exitGrace is for naming those that have not finished.
const removeGrace = exitGrace / 2

// errNamed is the error for a key that was named already.
var errNamed = errors.New("not removed")

// removeList removes the keys of a list as they arrive. It ends with the list, or when ctx ends.
func removeList(ctx context.Context, s *session, path string, null bool) error {
	list, _, err := openList(ctx, "--file", path, s.cmd.InOrStdin())
	if err != nil {
		return err
	}
	defer list.Close()
	var progress keylist.Progress
	var printing sync.Mutex // guards standard error
	refuse := func(err error) {
		printing.Lock()
		defer printing.Unlock()
		printProblems(s.cmd.ErrOrStderr(), fmt.Errorf("rm %s: %w", s.args[0], err))
	}
	inFlight, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(removeGrace, abort) })
	defer stop()
	cfg := keylist.Config{
		Do: s.removeAndName(inFlight, &printing), Refuse: refuse,
		Keys: list, Name: path, Null: null, Callers: removeCallers,
	}
	err = keylist.Run(ctx, cfg, &progress)
	done := removed{Group: s.args[0], Removed: progress.Done.Load(), Failed: progress.Failed.Load()}
	switch {
	case err != nil && ctx.Err() != nil:
		err = fmt.Errorf("rm %s: interrupted", done.Group)
	case errors.Is(err, errNamed):
		err = fmt.Errorf("rm %s: failed to invalidate %d of %d keys", done.Group, done.Failed, done.Failed+done.Removed)
	case err != nil:
		err = fmt.Errorf("rm %s: %w", done.Group, err)
	}
	if s.json {
		err = errors.Join(err, s.printJSON(done))
	}
	return err
}

// removeAndName returns a function that removes a key, and names it at once if that fails. It uses
// ctx, which outlasts an interruption, because the key may not be in the list of the next run.
func (s *session) removeAndName(ctx context.Context, printing *sync.Mutex) func(context.Context, string) error {
	return func(_ context.Context, key string) error {
		err := s.withTimeout(ctx, func(ctx context.Context, s *session) error { return s.remove(ctx, key) })
		if errors.Is(err, context.Canceled) {
			err = errors.New("interrupted before the member responded; the key may still be cached")
		}
		if err == nil {
			return nil
		}
		printing.Lock()
		defer printing.Unlock()
		printProblems(s.cmd.ErrOrStderr(), removeError(s.args[0], key, err))
		return errNamed
	}
}
