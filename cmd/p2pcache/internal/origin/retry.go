package origin

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

const (
	// firstBackoff is the longest wait before the first retry. The limit doubles with each further
	// retry, up to maxBackoff.
	firstBackoff = 20 * time.Millisecond
	maxBackoff   = time.Second

	// budgetBurst is how many retries are allowed before any request was made, and the most that
	// can be saved.
	budgetBurst = 10
)

// retryBudget counts how many retries the requests of a group have earned. It is safe for
// concurrent use.
type retryBudget struct {
	perRequest float64 // what each request earns

	mu   sync.Mutex // guards the fields below
	left float64
}

func newRetryBudget(each float64) *retryBudget {
	return &retryBudget{perRequest: each, left: budgetBurst}
}

func (b *retryBudget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.left = min(b.left+b.perRequest, budgetBurst)
}

// spend reports whether a retry after err is allowed, and takes it from the budget. A request that
// only lost its connection is made again for free: that adds nothing to the load of a busy service.
func (b *retryBudget) spend(err error) bool {
	if _, lost := errors.AsType[lostError](err); lost {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.left < 1 {
		return false
	}
	b.left--
	return true
}

// busyError is the error of a reply that invites the client to try again later.
type busyError struct{ error }

// isBusy reports whether a reply with this status invites the client to try again later.
func isBusy(status int) bool {
	return isThrottling(status) || status == http.StatusBadGateway || status == http.StatusGatewayTimeout
}

// isFailure reports whether a reply with this status says nothing about the key, only that the
// service cannot answer now. Only then may a stale value replace it.
func isFailure(status int) bool {
	return status >= 500 || isBusy(status) || status == http.StatusRequestTimeout
}

// retryable reports whether a failed request may be made again: it did not reach the service, was
// interrupted, or the service was busy.
func retryable(err error) bool {
	_, busy := errors.AsType[busyError](err)
	_, sent := errors.AsType[transportError](err)
	return busy || sent
}

// transportError is a failure to send a request or to receive its reply.
type transportError struct{ error }

func (e transportError) Unwrap() error { return e.error }

// lostError is a transportError of a connection that had worked before.
type lostError struct{ error }

func (e lostError) Unwrap() error { return e.error }

// retry calls attempt until it succeeds, fails with a final error, or uses up the retries, the
// budget or the time of ctx. It waits longer before each retry.
func retry[T any](ctx context.Context, retries int, b *retryBudget, attempt func() (T, error)) (T, error) {
	b.earn()
	backoff := firstBackoff
	for try := 0; ; try++ {
		v, err := attempt()
		if err == nil || try >= retries || !retryable(err) || ctx.Err() != nil || !b.spend(err) || !sleep(ctx, rand.N(backoff)) {
			return v, err
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
