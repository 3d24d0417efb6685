package sqlcache

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// reason says why a query is not cached. The zero value means that it is.
type reason struct {
	kind reasonKind
	text string // for Statement.Reason
}

// reasonKind is what the metrics tell of a reason, whose text may name tables and errors.
type reasonKind uint8

const (
	unavailable reasonKind = iota
	refused                // by the analysis
	notAnalyzed
	wrongResult
	unprofitable
	tooLarge
	failed
	byArgument
	byTransaction
	byConnection
	byContext
	unconfirmedWrite

	numReasonKinds
)

// reasonLabels are values of a metric's label, so they must not change.
var reasonLabels = [numReasonKinds]string{
	unavailable:      "unavailable",
	refused:          "refused",
	notAnalyzed:      "not-analyzed",
	wrongResult:      "wrong-result",
	unprofitable:     "unprofitable",
	tooLarge:         "too-large",
	failed:           "failed",
	byArgument:       "argument",
	byTransaction:    "transaction",
	byConnection:     "connection",
	byContext:        "bypass",
	unconfirmedWrite: "unconfirmed-write",
}

// reasonOf returns the reason for an error of a lookup or a load. err may be nil.
func reasonOf(err error) reason {
	if untracked, ok := errors.AsType[*tracking.UntrackedError](err); ok {
		// The text was accepted, so an argument is the cause.
		return reason{byArgument, analysis.WithoutLoadAdvice(untracked.Reason)}
	}
	switch {
	case err == nil:
		return reason{}
	case errors.Is(err, errTooLarge):
		return reason{tooLarge, err.Error()}
	case errors.Is(err, errNearBoundary):
		return reason{byArgument, err.Error()}
	case errors.Is(err, errOldTransaction):
		return reason{byTransaction, err.Error()}
	case errors.Is(err, errFailed):
		return reason{failed, err.Error()}
	case errors.Is(err, tracking.ErrNotAnalyzed):
		return reason{notAnalyzed, err.Error()}
	case errors.Is(err, memo.ErrBehind), errors.Is(err, local.ErrBehind):
		return reason{unavailable, "the cache is unavailable: invalidations from the database are more than MaxLag behind"}
	case errors.Is(err, context.DeadlineExceeded):
		return reason{unavailable, "the cache lookup timed out"}
	}
	return reason{unavailable, "the cache is unavailable: " + err.Error()}
}
