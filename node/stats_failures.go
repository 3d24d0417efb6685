package node

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// FailureCause is the reason why a Get has failed. See [GroupStats.FailedGets].
type FailureCause string

// The causes of a failed Get.
const (
	FailureOrigin      FailureCause = "origin"      // the Loader failed or timed out
	FailureOverloaded  FailureCause = "overloaded"  // see ErrOverloaded
	FailureUnavailable FailureCause = "unavailable" // a member is unreachable, or there is no quorum
	FailureBehind      FailureCause = "behind"      // a change feed lags: see memo.ErrBehind
	FailureTooLarge    FailureCause = "too-large"   // see ErrTooLarge
	FailureCanceled    FailureCause = "canceled"    // the caller's context ended
	FailureOther       FailureCause = "other"
)

var failureCauses = [meter.NumFailureCauses]FailureCause{
	meter.FailedOrigin:      FailureOrigin,
	meter.FailedOverloaded:  FailureOverloaded,
	meter.FailedUnavailable: FailureUnavailable,
	meter.FailedBehind:      FailureBehind,
	meter.FailedTooLarge:    FailureTooLarge,
	meter.FailedCanceled:    FailureCanceled,
	meter.FailedOther:       FailureOther,
}

// failedGets returns GroupStats.FailedGets. It is nil if no Get has failed.
func failedGets(m *meter.Group) (counts map[FailureCause]uint64) {
	for cause, name := range failureCauses {
		count := m.Failures(meter.FailureCause(cause))
		if count == 0 {
			continue
		}
		if counts == nil {
			counts = make(map[FailureCause]uint64)
		}
		counts[name] = count
	}
	return counts
}

// isFailure reports whether a Get that has ended with err counts as failed.
func isFailure(err error) bool { return err != nil && !errors.Is(err, ErrNotFound) }

// causeOfFailure classifies the error of a Get. An OriginError may wrap a more specific cause, so
// the order matters. A deadline is the caller's only if the error is not that of a load.
func causeOfFailure(err error) meter.FailureCause {
	_, ofOrigin := errors.AsType[*OriginError](err)
	switch {
	case errors.Is(err, inner.ErrBehind):
		return meter.FailedBehind
	case errors.Is(err, ErrOverloaded):
		return meter.FailedOverloaded
	case errors.Is(err, ErrTooLarge):
		return meter.FailedTooLarge
	case errors.Is(err, context.Canceled):
		return meter.FailedCanceled
	case isUnknown(err), errors.Is(err, ErrNoQuorum):
		return meter.FailedUnavailable
	case ofOrigin:
		return meter.FailedOrigin
	case errors.Is(err, context.DeadlineExceeded):
		return meter.FailedCanceled
	}
	return meter.FailedOther
}

// countFailure counts a Get for whose error isFailure is true.
func countFailure(g *Group, key string, err error) {
	if g.cfg.Load == nil && isUnknown(err) {
		g.meter.UnavailableGets.Add(1)
	}
	g.meter.CountFailure(causeOfFailure(err), keyToCount(g, key))
}

// keyToCount returns "" for a key that is too long, because the hot keys would keep a copy of it.
func keyToCount(g *Group, key string) string {
	if len(key) > g.cfg.MaxKeyBytes {
		return ""
	}
	return key
}

// countMiss counts a Get that the store has not answered, and that has ended with err.
func countMiss(g *Group, from keystate.Source, key string, took time.Duration, err error) {
	if isFailure(err) {
		countFailure(g, key, err)
	} else {
		g.meter.CountMiss(from, key, took)
	}
}

// countGet counts a Get that has ended with err. missedAt is zero if the store has answered it.
func countGet(g *Group, from keystate.Source, key string, missedAt time.Time, err error) {
	switch {
	case isFailure(err):
		countFailure(g, key, err)
	case missedAt.IsZero():
		g.meter.CountHit(from, key)
	default:
		g.meter.CountMiss(from, key, time.Since(missedAt))
	}
}
