package main

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keylist"
)

// removeCallers is how many keys of a list are removed at a time.
const removeCallers = 16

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
	warn := func(message string) {
		printing.Lock()
		defer printing.Unlock()
		printWarnings(s.cmd, []string{"rm: " + message})
	}
	err = keylist.Run(ctx, keylist.Config{Do: s.removeAndName(&printing), Warn: warn, Keys: list, Null: null, Callers: removeCallers}, &progress)
	done := removed{Group: s.args[0], Removed: progress.Done.Load(), Failed: progress.Failed.Load()}
	switch {
	case errors.Is(err, context.Canceled):
		err = fmt.Errorf("rm %s: interrupted", done.Group)
	case errors.Is(err, errNamed):
		err = fmt.Errorf("rm %s: %d not removed, %d removed", done.Group, done.Failed, done.Removed)
	case err != nil:
		err = fmt.Errorf("rm %s: %w", done.Group, err)
	}
	if s.json {
		err = errors.Join(err, s.printJSON(done))
	}
	return err
}

// removeAndName returns a function that removes a key, and names it at once if that fails. An
// interruption does not stop it, because the key may not be in the list of the next run.
func (s *session) removeAndName(printing *sync.Mutex) func(context.Context, string) error {
	return func(ctx context.Context, key string) error {
		err := s.withTimeout(context.WithoutCancel(ctx), func(ctx context.Context, s *session) error { return s.remove(ctx, key) })
		if err == nil {
			return nil
		}
		printing.Lock()
		defer printing.Unlock()
		printProblems(s.cmd.ErrOrStderr(), removeError(s.args[0], key, err))
		return errNamed
	}
}
