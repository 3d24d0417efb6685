package sqlcache

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"github.com/p2pcache/p2pcache/node/memo"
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
	switch {
	case err == nil:
		return reason{}
	case errors.Is(err, errTooLarge):
		return reason{tooLarge, err.Error()}
	case errors.Is(err, errFailed):
		return reason{failed, err.Error()}
	case errors.Is(err, tracking.ErrNotAnalyzed):
		return reason{notAnalyzed, err.Error()}
	case errors.Is(err, memo.ErrUntracked): // the text was accepted, so an argument is the cause
		return reason{byArgument, withoutLoadAdvice(strings.TrimPrefix(err.Error(), memo.ErrUntracked.Error()+": "))}
	case errors.Is(err, context.DeadlineExceeded):
		return reason{unavailable, "its lookup has timed out"}
	}
	return reason{unavailable, "the cache is unavailable: " + err.Error()}
}

// loadAdvice matches the advice of pgmemo that is for the author of a Load. Here a refused query
// needs no other place to run, and each argument is part of the key.
var loadAdvice = regexp.MustCompile(
	`(:|, or) (run|query) (it|the query) outside of a Load| that is part of the key`)

// withoutLoadAdvice returns the text of a refusal for a user of this package.
func withoutLoadAdvice(text string) string { return loadAdvice.ReplaceAllString(text, "") }
