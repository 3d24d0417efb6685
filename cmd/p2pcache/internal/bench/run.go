package bench

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// The histograms range from a microsecond to ten minutes, with a precision of three digits.
const (
	shortest = int64(time.Microsecond)
	longest  = int64(10 * time.Minute)
	digits   = 3
)

// ErrAbsent must be returned by Target.Get for a key that does not exist. Such requests are counted
// separately and not as failures.
var ErrAbsent = errors.New("no such key")

// Target is the cache that is measured. It must be safe for concurrent use.
type Target interface {
	Get(ctx context.Context, key string) (valueBytes int, err error)
	Put(ctx context.Context, key string, value []byte) error
}

// Config says what to request, with how many callers, and for how long.
type Config struct {
	Keys     Keys
	Callers  int           // at least 1
	Duration time.Duration // more than 0

	// Rate is the number of requests in a second, by all callers together. The time of a request
	// then counts from when it was due. So a request that had to wait for a slow one before it
	// counts as slow, too. If zero, each caller sends its next request as soon as it has an answer.
	Rate float64

	// Writes is the part of the requests that store a value of ValueBytes, from 0 to 1.
	Writes     float64
	ValueBytes int
}

// Result is the outcome of Run.
type Result struct {
	Took     time.Duration
	Requests int64                   // answered requests, including failed ones
	Writes   int64                   // of Requests, those that stored a value
	Absent   int64                   // of Requests, those for keys that do not exist
	Errors   int64                   // of Requests, those that failed
	Bytes    int64                   // of all values that were received
	Times    *hdrhistogram.Histogram // of successful requests, in nanoseconds
	First    error                   // the first error
}

// run is the state of a measurement.
type run struct {
	cfg    Config
	target Target
	keys   popularity
	value  []byte
	began  time.Time
	done   *atomic.Int64 // requests so far, for a progress bar

	mu     sync.Mutex // guards the fields below
	result Result
}

// Run measures target until cfg.Duration is over or ctx ends. It counts the answered requests in
// done.
func Run(ctx context.Context, cfg Config, target Target, done *atomic.Int64) (Result, error) {
	if err := cfg.Keys.validate(); err != nil {
		return Result{}, err
	}
	r := &run{cfg: cfg, target: target, keys: cfg.Keys.popularity(), value: randomValue(cfg.ValueBytes), done: done}
	r.result.Times = hdrhistogram.New(shortest, longest, digits)
	r.began = time.Now()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Do not use a deadline. The target would pass it on to the server, and the server might notice
	// first that it has passed.
	defer time.AfterFunc(cfg.Duration, cancel).Stop()
	var callers sync.WaitGroup
	for i := range cfg.Callers {
		callers.Go(func() { r.call(ctx, i) })
	}
	callers.Wait()
	r.result.Took = time.Since(r.began)
	return r.result, nil
}

func randomValue(n int) []byte {
	value := make([]byte, n)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	return value
}

// call makes the requests of the i-th caller.
func (r *run) call(ctx context.Context, i int) {
	own := Result{Times: hdrhistogram.New(shortest, longest, digits)}
	defer func() { r.add(own) }()
	random := rand.New(rand.NewPCG(uint64(i), rand.Uint64()))
	keys := picker{keys: r.cfg.Keys, p: r.keys, rand: random}
	due := r.began.Add(time.Duration(float64(i) * r.spacing() / float64(r.cfg.Callers)))
	for ctx.Err() == nil {
		start := time.Now()
		if r.cfg.Rate > 0 {
			if !sleepUntil(ctx, due) {
				return
			}
			start, due = due, due.Add(time.Duration(r.spacing()))
		}
		write := r.cfg.Writes > 0 && random.Float64() < r.cfg.Writes
		n, err := r.request(ctx, write, keys.next())
		if ctx.Err() != nil {
			return // interrupted
		}
		own.count(time.Since(start), n, write, err)
		r.done.Add(1)
	}
}

// spacing returns the time in nanoseconds between two requests of one caller, or 0 without a rate.
func (r *run) spacing() float64 {
	if r.cfg.Rate == 0 {
		return 0
	}
	return float64(time.Second) * float64(r.cfg.Callers) / r.cfg.Rate
}

func sleepUntil(ctx context.Context, due time.Time) bool {
	wait := time.Until(due)
	if wait <= 0 {
		return true
	}
	select {
	case <-time.After(wait):
		return true
	case <-ctx.Done():
		return false
	}
}

func (r *run) request(ctx context.Context, write bool, key string) (int, error) {
	if write {
		return 0, r.target.Put(ctx, key, r.value)
	}
	return r.target.Get(ctx, key)
}

// count records one answer.
func (r *Result) count(took time.Duration, bytes int, write bool, err error) {
	r.Requests++
	if write {
		r.Writes++
	}
	switch {
	case errors.Is(err, ErrAbsent):
		r.Absent++
	case err != nil:
		r.Errors++
		r.First = cmp.Or(r.First, err)
		return
	}
	r.Bytes += int64(bytes)
	_ = r.Times.RecordValue(min(max(int64(took), shortest), longest)) // the limits exclude errors
}

func (r *run) add(own Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Requests += own.Requests
	r.result.Writes += own.Writes
	r.result.Absent += own.Absent
	r.result.Errors += own.Errors
	r.result.Bytes += own.Bytes
	r.result.Times.Merge(own.Times)
	r.result.First = cmp.Or(r.result.First, own.First)
}
