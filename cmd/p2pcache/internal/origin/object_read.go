package origin

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// Read asks for a range. A download that fails loses all that it has got. So Read goes on from the
// last byte that it has, until the service has been silent or has failed for the time of a load.
func (h httpObjects) Read(ctx context.Context, key, version string, p []byte, offset int64) error {
	defer h.link.enter(ctx)()
	return h.read(ctx, key, version, p, offset)
}

func (h httpObjects) read(ctx context.Context, key, version string, p []byte, offset int64) error {
	wanted := &versionCheck{version: version}
	for b := newBackoff(); len(p) > 0; {
		n, err := h.readOnce(ctx, key, wanted, p, offset)
		if errors.Is(err, errDetour) {
			continue
		}
		if p, offset = p[n:], offset+int64(n); n > 0 {
			b = newBackoff()
		}
		if err != nil && (!h.mayPass(err, time.Since(b.began)) || !b.wait(ctx)) {
			return err
		}
	}
	return nil
}

// readOnce reads what one reply has of p. A service may send less than that, or the whole object.
func (h httpObjects) readOnce(ctx context.Context, key string, wanted *versionCheck, p []byte, offset int64) (n int, err error) {
	var cut error // get would ask for all of p again
	err = h.get(ctx, key, rangeField(offset, len(p)), func(a answer) error {
		if err := wanted.check(a); err != nil {
			return err
		}
		if a.size >= 0 && a.size <= offset {
			return objects.ErrChanged
		}
		if _, cut = io.CopyN(io.Discard, a.Body, offset-a.first); cut == nil {
			n, cut = a.readInto(p, offset)
		}
		return nil
	})
	switch {
	case errors.Is(err, errNoSuchRange):
		return 0, objects.ErrChanged
	case err != nil:
		return 0, err
	case errors.Is(cut, errMisfit):
		return 0, cut
	}
	return n, bodyError(cut)
}

// readInto reads as much of p as the body has. The body must be at an offset in the object.
func (a answer) readInto(p []byte, offset int64) (int, error) {
	if a.length >= 0 {
		p = p[:min(int64(len(p)), a.first+a.length-offset)]
	}
	return io.ReadFull(a.Body, p)
}

const (
	// maxFailing is for how long a chunk is tried without a new byte, if the load's time allows.
	maxFailing = 2 * time.Minute

	// An internal error may never pass. A chunk waits for maxInternal. If one has waited in vain,
	// the next ones wait only for minInternal, until none has failed for internalMemory.
	maxInternal    = 5 * time.Second
	minInternal    = 250 * time.Millisecond
	internalMemory = 10 * time.Second
)

// mayPass reports whether a chunk should be asked for again, after it has failed for some time.
func (h httpObjects) mayPass(err error, failing time.Duration) bool {
	_, paused := errors.AsType[pausedError](err)
	status := statusOf(err)
	if paused || retryable(err) || isBusy(status) || errors.Is(err, errExpired) {
		return failing < maxFailing
	}
	if !isFailure(status) {
		return false
	}
	last := h.gaveUp.Load()
	if failing < minInternal || failing < maxInternal && (last == nil || time.Since(*last) > internalMemory) {
		return true
	}
	h.gaveUp.Store(new(time.Now()))
	return false
}

// backoff makes the pauses between the requests for one part of an object.
type backoff struct {
	began time.Time
	pause time.Duration
}

func newBackoff() *backoff { return &backoff{time.Now(), 100 * time.Millisecond} }

// wait returns false if ctx ends first.
func (b *backoff) wait(ctx context.Context) bool {
	pause := b.pause*3/4 + rand.N(b.pause/2)
	b.pause = min(2*b.pause, maxBackoff)
	return sleep(ctx, pause)
}

const (
	// A link counts as full if maxSlowChunks have been arriving for slowChunk. That is more than
	// one download asks for, so one slow object delays no others.
	slowChunk     = 2 * time.Second
	maxSlowChunks = 8

	// maxLinkWait limits a chunk's wait for a full link. The service may be slow for each
	// connection, and then waiting gains nothing.
	maxLinkWait = 5 * time.Second
	linkPause   = 20 * time.Millisecond
)

// link is the way to a service. If it is full, each new chunk slows all others down, while all of
// them hold memory and none can be served.
type link struct {
	slow  atomic.Int64              // how many chunks have been arriving for slowChunk
	probe atomic.Pointer[time.Time] // when a chunk began that shows whether the link is full, or nil
}

// enter lets the chunks that have begun finish first. One chunk at a time need not wait, because
// only some objects may be slow. The caller must call leave when its chunk has ended.
func (l *link) enter(ctx context.Context) (leave func()) {
	for began := time.Now(); l.slow.Load() >= maxSlowChunks && time.Since(began) < maxLinkWait; node.Progress(ctx) {
		last, now := l.probe.Load(), new(time.Now())
		if (last == nil || now.Sub(*last) > slowChunk) && l.probe.CompareAndSwap(last, now) {
			return func() { l.probe.CompareAndSwap(now, nil) }
		}
		if !sleep(ctx, linkPause) {
			break
		}
	}
	return func() {}
}
