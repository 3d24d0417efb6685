package origin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// maxDrained is how many bytes of a reply without a value are read.
const maxDrained = 64 << 10

// service is an HTTP service. The headers of its replies determine the TTL of values: see
// freshness.go.
type service struct {
	cfg         Config
	url         template
	id          string // of the URL or the bucket, with placeholders
	header      http.Header
	client      *http.Client
	connections *transport // of client
}

func parseHTTP(c Config) (Origin, error) {
	s, err := newService(c, c.Spec)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// newService returns the service whose URLs have the form of urlTemplate.
func newService(c Config, urlTemplate string) (service, error) {
	t, err := parseTemplate(urlTemplate)
	if err != nil {
		return service{}, err
	}
	t.keepSlashes = c.Slashes == KeepSlashes
	header, err := c.header()
	if err != nil {
		return service{}, err
	}
	proxy, err := c.proxy()
	if err != nil {
		return service{}, err
	}
	hosts, err := parseRedirectHosts(c.RedirectHosts)
	if err != nil {
		return service{}, err
	}
	secured, err := newTLSClient(c.TLS, t.home, header)
	if err != nil {
		return service{}, err
	}
	connections := &transport{age: connectionAge, proxy: proxy, tls: secured}
	client := &http.Client{Transport: connections, CheckRedirect: hosts.checkRedirect}
	return service{cfg: c, url: t, id: t.id(c.Variables), header: header, client: client, connections: connections}, nil
}

// isNotFound reports whether a reply with this status means that the key does not exist.
func (s service) isNotFound(status int) bool { return slices.Contains(s.cfg.NotFound, status) }

// groupService is a service as one group uses it.
type groupService struct {
	service
	url           keyTemplate
	maxValueBytes int
	budget        *retryBudget
	memory        *memory[validators]
	pauses        *pauses
}

// Loader implements Origin.
func (s service) Loader(group string, maxValueBytes int) (node.Loader, error) {
	g, err := s.forGroup(group, maxValueBytes)
	if err != nil {
		return nil, err
	}
	return g.load, nil
}

func (s service) forGroup(group string, maxValueBytes int) (groupService, error) {
	keyed, err := s.url.withGroup(group)
	return groupService{
		service: s, url: keyed, maxValueBytes: maxValueBytes, pauses: &pauses{},
		budget: newRetryBudget(s.cfg.RetryBudget), memory: newMemory[validators](s.cfg.RevalidateBytes),
	}, err
}

func (g groupService) load(ctx context.Context, key string) (node.Value, error) {
	return g.withRetries(ctx, key, func(ctx context.Context, target string) (node.Value, error) { return g.roundTrip(ctx, target, key) })
}

// roundTripFunc sends one request for the URL of a key, and reads the reply.
type roundTripFunc func(ctx context.Context, target string) (node.Value, error)

func (g groupService) withRetries(ctx context.Context, key string, roundTrip roundTripFunc) (node.Value, error) {
	target, ok := g.url.url(key)
	if !ok {
		return node.Value{}, node.ErrNotFound
	}
	return retry(ctx, g.cfg.Retries, g.budget, func() (node.Value, error) {
		if err := g.pauses.admit(key); err != nil {
			return node.Value{}, err
		}
		return g.ask(ctx, target, roundTrip)
	})
}

// ask makes one request.
func (g groupService) ask(ctx context.Context, target string, roundTrip roundTripFunc) (node.Value, error) {
	if g.cfg.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, g.cfg.Timeout)
		defer cancel()
	}
	var a attempt
	v, err := roundTrip(a.observe(ctx), target)
	return v, a.failed(err, g.connections)
}

// roundTrip sends a request and reads the reply.
func (g groupService) roundTrip(ctx context.Context, target, key string) (node.Value, error) {
	req, err := g.request(ctx, target)
	if err != nil {
		return node.Value{}, err
	}
	previous, held, ok := g.memory.previous(ctx, key)
	held.makeConditional(req)
	asked := time.Now()
	reply, err := g.client.Do(req)
	if err != nil {
		return node.Value{}, requestError(withoutURL(err))
	}
	defer reply.Body.Close()
	switch paused := g.pauses.note(key, reply, asked); {
	case g.isNotFound(reply.StatusCode):
		return g.notFound(key, reply, asked)
	case !hasContent(reply.StatusCode), reply.StatusCode == http.StatusNotModified && !ok:
		return node.Value{}, replyError(reply, paused)
	}
	switch _, err := fit(req, reply); {
	case errors.Is(err, errNotConfirmed):
		g.memory.remove(key) // so the next request has no conditions
		return g.roundTrip(ctx, target, key)
	case err != nil:
		return node.Value{}, err
	case reply.StatusCode == http.StatusNotModified:
		held.update(reply.Header)
		return node.Value{TTL: g.ttl(key, previous, reply, asked)}, node.ErrUnchanged
	}
	data, err := g.read(reply)
	if err != nil {
		return node.Value{}, err
	}
	return node.Value{Data: data, TTL: g.ttl(key, data, reply, asked)}, nil
}

func (g groupService) request(ctx context.Context, target string) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, withoutURL(err)
	}
	req.Host = g.header.Get("Host") // net/http ignores Host in Header; "" means the host of the URL
	req.Header = g.header.Clone()
	// This adds nothing unless loads are traced.
	otel.GetTextMapPropagator().Inject(ctx, propagation.HeaderCarrier(req.Header))
	return req, nil
}

// requestError returns the error of a request that got no reply.
func requestError(err error) error {
	_, ofS3 := errors.AsType[s3Error](err)
	_, ofHandshake := errors.AsType[handshakeError](err)
	if ofS3 || ofHandshake || errors.Is(err, errRedirect) {
		return err
	}
	return transportError{err}
}

// read reads the data of a reply.
func (g groupService) read(reply *http.Response) ([]byte, error) {
	body, err := decodedBody(reply, g.header.Get("Accept-Encoding"))
	if err != nil {
		return nil, err
	}
	data, err := readBounded(reply.Request.Context(), body, reply.ContentLength, g.maxValueBytes)
	if errors.Is(err, node.ErrOverloaded) { // the connection has not failed
		return nil, err
	}
	return data, bodyError(err)
}

// ttl returns the TTL of the value that a reply brings or confirms, and tells the node what else
// may be done with it. The service can confirm the value later, unless it came from another URL
// than that of the key.
func (g groupService) ttl(key string, data []byte, reply *http.Response, asked time.Time) time.Duration {
	e := newExchange(reply.Header, asked, time.Now())
	if v, ok := e.validators(); ok && !wasRedirected(reply) {
		g.memory.put(reply.Request.Context(), key, data, v, v.size())
	} else {
		g.memory.remove(key)
	}
	c := g.chainOf(reply, e)
	node.SetStale(reply.Request.Context(), c.stale())
	if c.isPrivate() {
		node.SetPrivate(reply.Request.Context())
	}
	return c.freshness().ttl()
}

// notFound returns for how long the node may remember that the origin has no value for a key.
func (g groupService) notFound(key string, reply *http.Response, asked time.Time) (node.Value, error) {
	drain(reply)
	g.memory.remove(key)
	c := g.chainOf(reply, newExchange(reply.Header, asked, time.Now()))
	return node.Value{TTL: c.freshness().ttl()}, node.ErrNotFound
}

// replyError returns the error for a reply without a result. paused means that the service has
// asked for a pause.
func replyError(reply *http.Response, paused bool) error {
	drain(reply)
	if !isFailure(reply.StatusCode) {
		node.SetStale(reply.Request.Context(), node.Stale{}) // the service works, and refuses the key
	}
	answered := fmt.Errorf("HTTP status %s", sanitize.Line(reply.Status))
	if isBusy(reply.StatusCode) && !paused {
		answered = busyError{answered}
	}
	_, text, _ := strings.Cut(reply.Status, " ")
	isSlowDown := isThrottlingCode(text) // see s3Transport
	return statusError{answered, reply.StatusCode, paused || isSlowDown || reply.StatusCode == http.StatusTooManyRequests}
}

// statusError is the error of a reply without a result.
type statusError struct {
	error
	status      int
	isThrottled bool
}

func (e statusError) Unwrap() error { return e.error }

// Is tells a group whether the reply is a refusal or throttling, as opposed to an outage.
func (e statusError) Is(target error) bool {
	return (target == objects.ErrRefused && !isFailure(e.status)) || (target == ErrThrottled && e.isThrottled)
}

// statusOf returns the status of a statusError, and 0 for other errors.
func statusOf(err error) int {
	e, _ := errors.AsType[statusError](err)
	return e.status
}

// drain reads the rest of a reply, so that its connection can be used again. If it fails, the
// connection is lost, and that is harmless.
func drain(reply *http.Response) { _, _ = io.CopyN(io.Discard, reply.Body, maxDrained) }

// withoutURL removes the URL from err, because it may hold a password and callers see the text of
// err. The rest may still quote the URL of a proxy, which redactedError hides.
func withoutURL(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	return redactedError{err}
}

// redactedError is an error whose text hides passwords in URLs.
type redactedError struct{ error }

func (e redactedError) Error() string { return sanitize.URLs(e.error.Error()) }

func (e redactedError) Unwrap() error { return e.error }
