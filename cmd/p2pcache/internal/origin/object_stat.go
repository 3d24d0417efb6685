package origin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// errNeedsWhole means that an object must be asked for without a range.
var errNeedsWhole = errors.New("cannot download the object from the origin with Range requests; it must be fetched in one request")

// httpStat is one call of Stat.
type httpStat struct {
	httpObjects
	key      string
	source   string       // see sourceField
	previous objects.Info // zero if there is none
	held     validators   // of previous, if the service can confirm them

	info      objects.Info
	taken     answer // from which info was made; its body is closed
	scope     int    // the index of the scope of its target that is part of a new version
	isShown   bool   // a second reply has had the validator of info
	isChunked bool   // info is of a new version, which is read in chunks
	head      []byte // has room for its first bytes, and holds those that have arrived
	mayFit    bool   // the object is read whole only because it has just changed
}

// Stat asks for the first chunk. If the object cannot be read in chunks, it asks for all of it.
func (h httpObjects) Stat(ctx context.Context, key string) (objects.Info, error) {
	target, _ := h.url.url(key)
	s := httpStat{httpObjects: h, key: key, source: fmt.Sprintf("%016x", xxhash.Sum64String(target))} // the URL may hold a password
	s.previous, _ = objects.Previous(ctx)
	if v := s.previous.Version; s.previous.Header.Get(sourceField) == s.source && v != "" && v == validatorsIn(v) {
		s.held = newExchange(s.previous.Header, time.Time{}, time.Now()).keptFields()
	}
	err := s.run(ctx)
	if errors.Is(err, objects.ErrDoesNotFit) && s.mayFit && sleep(ctx, minAgeOfChange) {
		err = s.run(ctx)
	}
	return s.info, err
}

func (s *httpStat) run(ctx context.Context) error {
	s.scope = 0
	length, wanted := objects.HeadBytes(ctx)
	if !wanted || s.previous.Version != "" && s.held == (validators{}) { // the version is likely to stay
		length = 1
	}
	conditional := rangeField(0, length)
	s.held.makeConditional(&http.Request{Header: conditional})
	err := s.ask(ctx, conditional, length)
	if errors.Is(err, errNotConfirmed) {
		err = s.ask(ctx, rangeField(0, length), length)
	}
	if err == nil && s.isChunked && wasRedirected(s.taken.Response) && int64(len(s.head)) < s.info.Size {
		err = s.findScope(ctx, length)
	}
	if err == nil && s.isChunked {
		err = s.complete(ctx)
	}
	if errors.Is(err, errMisfit) || errors.Is(err, errNeedsWhole) {
		err = s.ask(ctx, nil, 0)
	}
	return err
}

// statPatience is for how long an object that is not cached waits for a service that fails.
const statPatience = 2 * time.Second

// ask sends a request for up to length bytes, or for all. If there is a previous Info, it fails
// soon, so that this may stand in.
func (s *httpStat) ask(ctx context.Context, fields http.Header, length int) error {
	node.Progress(ctx)
	take := func(a answer) error { return s.take(ctx, a, length) }
	for b := newBackoff(); ; {
		err := s.get(ctx, s.key, fields, take)
		if errors.Is(err, errUnread) { // now it has its turn
			err = s.get(ctx, s.key, fields, take)
		}
		isCut := errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		isBlip := isCut || isFailure(statusOf(err)) && !s.pauses.isOn(s.key)
		isPatient := s.previous.Header == nil && s.cfg.Retries > 0 && time.Since(b.began) < statPatience
		if !isBlip || !isPatient || !s.budget.spend(err) || !b.wait(ctx) {
			return err
		}
	}
}

// take makes the Info of an answer, and reads its body.
func (s *httpStat) take(ctx context.Context, a answer, length int) (err error) {
	s.taken, s.isShown, s.isChunked = a, false, false
	if a.StatusCode == http.StatusNotModified {
		return s.takeConfirmation(ctx, a)
	}
	s.setLife(ctx, a)
	s.info = s.describe(a, a.target().scopes()[s.scope])
	scope, isConfirmed := a.confirms(s.previous)
	isPrivate := a.control.forbidStoring()
	switch {
	case isConfirmed && !isPrivate:
		s.info = s.describe(a, scope)
		s.info.Size, s.info.Version = s.previous.Size, s.previous.Version
		drainIfShort(a)
	// What must not be stored may differ for each request.
	case length > 0 && a.ranged && a.isStrong() && (!isPrivate || a.size > objects.MaxWholeBytes):
		s.isChunked = true
		return s.takeHead(ctx, a, length)
	case !a.ranged && length > 0 && a.length == int64(length): // the range, from a service that does not say so?
		drainIfShort(a)
		return errNeedsWhole
	case a.isWhole():
		s.info.Size, err = objects.Deliver(ctx, a.Body, a.size)
	default:
		s.mayFit = a.isUnsettled()
		drainIfShort(a)
		return errNeedsWhole
	}
	return err
}

// drainIfShort saves the connection of an answer whose body is not needed, if that costs little.
func drainIfShort(a answer) {
	if a.length >= 0 && a.length <= maxDrained {
		drain(a.Response)
	}
}

// takeConfirmation is take for a 304. If that has another time, S3 has new fields for the same
// content, and only a full reply has them all.
func (s *httpStat) takeConfirmation(ctx context.Context, a answer) error {
	if s.held == (validators{}) { // the condition is among the operator's headers
		return fmt.Errorf("HTTP status 304: %w", errMisfit)
	}
	s.held.update(a.Header)
	a.control = directivesOf(a.Header)
	was, is := s.previous.Header.Get("Last-Modified"), a.Header.Get("Last-Modified")
	hasOtherTime := was != "" && is != "" && was != is
	if hasOtherTime || a.control.forbidStoring() { // what is private must not come from the cache
		return errNotConfirmed
	}
	s.info = s.previous
	s.info.Header = s.previous.Header.Clone()
	s.setPolicy(s.info.Header, a)
	s.setLife(ctx, a)
	return nil
}

// takeHead reads up to length of the first bytes. If the body breaks, complete gets the rest.
func (s *httpStat) takeHead(ctx context.Context, a answer, length int) error {
	length = int(min(int64(length), a.size))
	if node.Reserve(ctx, 2*length) != nil { // SetHead makes a copy
		length = 1 // Read has more time to wait for memory
	}
	s.head = make([]byte, length)
	n, err := a.readInto(s.head, 0)
	if s.head = s.head[:n]; errors.Is(err, errMisfit) {
		return err
	}
	return nil
}

// findScope finds out which parts of a redirect's target are stable, and makes them part of the
// version. Two requests that lead to different targets are no proof of a signed URL, because the
// redirect may have moved in between. So a third one decides. length is that of ask.
func (s *httpStat) findScope(ctx context.Context, length int) error {
	seen := []redirectTarget{s.taken.target()}
	for len(seen) < 3 && stableScope(seen) != 0 {
		t, err := s.probe(ctx)
		if err != nil {
			return err
		}
		seen = append(seen, t)
	}
	s.scope = stableScope(seen)
	scope := seen[0].scopes()[s.scope]
	if !slices.ContainsFunc(seen[1:], func(t redirectTarget) bool { return t.scopes()[s.scope] == scope }) {
		return s.ask(ctx, rangeField(0, length), length) // the head is that of the former target
	}
	s.info, s.isShown = s.describe(s.taken, scope), true
	// The previous chunks stay valid if only the first line of the version differs.
	hasSamePin := pinIn(s.info.Version) == pinIn(s.previous.Version)
	if hasSamePin || (!scope.hasWholePath() && s.taken.hasUnpinned(s.previous.Version)) {
		s.info.Version = s.previous.Version
	}
	return nil
}

// probe returns the target of one more request. It fails with errNeedsWhole if that has another
// validator: see complete.
func (s *httpStat) probe(ctx context.Context) (t redirectTarget, err error) {
	read := func(a answer) error {
		drainIfShort(a)
		if !wasRedirected(a.Response) || a.identity() != s.taken.identity() {
			s.mayFit = true
			return errNeedsWhole
		}
		t = a.target()
		return nil
	}
	for b := newBackoff(); ; {
		err = s.get(ctx, s.key, rangeField(0, 1), read)
		if err == nil || !s.mayPass(err, time.Since(b.began)) || !b.wait(ctx) {
			return t, err
		}
	}
}

// complete gives the group the first bytes of a new version. If the object has more chunks, a
// second reply must show the version first. It differs if the object is made for each request, or
// if several servers have their own ETags for it.
func (s *httpStat) complete(ctx context.Context) (err error) {
	got := len(s.head)
	s.head = s.head[:cap(s.head)]
	switch chunkBytes, _ := objects.HeadBytes(ctx); {
	case got < len(s.head):
		err = s.read(ctx, s.key, s.info.Version, s.head[got:], int64(got))
	case s.info.Size > int64(chunkBytes) && !s.isShown:
		err = s.read(ctx, s.key, s.info.Version, make([]byte, 1), 0)
	}
	if errors.Is(err, objects.ErrChanged) {
		s.mayFit = true
		return errNeedsWhole
	}
	if err == nil {
		objects.SetHead(ctx, s.head)
	}
	return err
}

// setLife tells the group for how long it may use the Info of an answer.
func (h httpObjects) setLife(ctx context.Context, a answer) {
	c := h.chainOf(a.Response, a.exchange)
	f := c.freshness()
	if f == doNotKeep && !a.control.forbidStoring() { // the chunks stay valid, if the next reply has their version
		f = 0
	}
	objects.SetTTL(ctx, f.ttl())
	node.SetStale(ctx, c.stale())
	if c.isPrivate() {
		objects.SetPrivate(ctx)
	}
}
