package pgmemo

import (
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// [errors.Is] finds these errors on all members.
var (
	// ErrUntracked means that the result of a query could change unnoticed, so a Load may not run
	// it. The error names the table or the function, and the remedy.
	ErrUntracked = memo.ErrUntracked

	// ErrBehind means that this member has not caught up with the database for [Config.MaxLag].
	ErrBehind = memo.ErrBehind
)

// untracked returns an ErrUntracked with a reason, and without the prefix of a package.
func untracked(format string, args ...any) error {
	return &tracking.UntrackedError{Reason: fmt.Sprintf(format, args...)}
}

// behindError is an ErrBehind with its cause, and without the prefix of a package.
type behindError struct {
	lag, maxLag time.Duration
	lastError   string // see Stats.LastError
}

func (e *behindError) Error() string {
	text := fmt.Sprintf("invalidations from the database are %v behind (MaxLag is %v)", e.lag.Round(time.Millisecond), e.maxLag)
	if e.lastError != "" {
		text += "; the last poll failed: " + e.lastError
	}
	return text
}

func (e *behindError) Unwrap() error { return ErrBehind }
