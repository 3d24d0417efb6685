// Package service has what both servers of the protocol need to answer a request.
package service

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"runtime/debug"
	"time"
	"unsafe"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// maxLogLines is how many lines of one kind are logged in a second, so that strangers cannot fill
// the disk.
const maxLogLines = 10

// MaxTimeout limits the deadline of a request.
const MaxTimeout = time.Hour

// Service is what both servers need to answer requests: the Handler, who may ask, and memory for
// values.
type Service struct {
	Handler  wire.Handler
	Cached   wire.CachedHandler     // nil if the Handler is not one
	Many     wire.CachedManyHandler // nil if the Handler is not one
	Orders   wire.OrderHandler      // nil if the Handler is not one
	Storing  wire.StoringHandler    // nil if the Handler is not one
	sized    wire.SizedHandler      // nil if the Handler is not one
	Context  func(*http.Request) context.Context
	Verifier *auth.Verifier
	Transit  *limits.Transit
	Requests limits.Requests // of requests in frames
	Refused  zerolog.Logger  // for refused requests and connections
	panicked zerolog.Logger
	digests  digests

	crowded, tooLarge zerolog.Logger // see LogPending and LogLongValue
}

// New returns a service. requestContext returns the context for a call of Handler.Serve.
func New(h wire.Handler, v *auth.Verifier, requestContext func(*http.Request) context.Context, logger zerolog.Logger) *Service {
	s := &Service{Handler: h, Verifier: v, Context: requestContext, Refused: RateLimited(logger), panicked: RateLimited(logger)}
	s.Cached, _ = h.(wire.CachedHandler)
	s.Many, _ = h.(wire.CachedManyHandler)
	s.Orders, _ = h.(wire.OrderHandler)
	s.Storing, _ = h.(wire.StoringHandler)
	s.crowded, s.tooLarge = OncePerSecond(logger), OncePerSecond(logger)
	s.sized, _ = h.(wire.SizedHandler)
	s.LimitMemory(limits.TransitBytes())
	return s
}

// LimitMemory sets the budget for values in transit, in bytes. It must be called before the first
// request. The requests themselves may take half as much in addition.
func (s *Service) LimitMemory(bytes int) {
	s.Transit, s.Requests.Max = limits.NewTransit(bytes), int64(bytes)/2
}

// Serve calls the Handler, and turns a panic into an error reply, so that other requests go on.
func (s *Service) Serve(ctx context.Context, r wire.Request) (resp wire.Response) {
	defer func() {
		if cause := recover(); cause != nil {
			resp = *s.LogPanic(cause)
		}
	}()
	if r.Trace != "" { // the request came in a frame
		ctx = s.traced(ctx, r.Trace)
	}
	resp = s.Handler.Serve(ctx, r)
	s.CutToPart(&r, &resp)
	return resp
}

// StartOrder passes a write, revocation, heartbeat or message to the OrderHandler, and turns a
// panic into an error reply.
func (s *Service) StartOrder(r *wire.Request, reply wire.Replier) (started bool) {
	defer func() {
		if cause := recover(); cause != nil {
			reply.Panicked(cause)
			started = true
		}
	}()
	return s.Orders.StartOrder(r, reply)
}

// LogPanic logs a panic in the Handler, and returns the reply for its request.
func (s *Service) LogPanic(cause any) *wire.Response {
	s.panicked.Error().Str("panic", fmt.Sprint(cause)).Bytes("stack", debug.Stack()).Msg("request handler panicked")
	return &wire.Response{Code: wire.Internal, Text: "internal error"}
}

// traced returns the context for a request in a frame that is part of a trace. RequestContext makes
// it, from a plain request that has only the trace in its header.
func (s *Service) traced(ctx context.Context, trace string) context.Context {
	r := &http.Request{
		Method: http.MethodGet, URL: &url.URL{Path: wire.Prefix}, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{wire.HeaderTrace: {trace}}, Body: http.NoBody,
	}
	return s.Context(r.WithContext(ctx))
}

// ReserveExpected waits for memory for the values that the Handler is going to get for a request.
// held is how many bytes of a GetMany are known already. Small values need no reservation, and
// neither do values in memory.
func (s *Service) ReserveExpected(ctx context.Context, c *limits.Consumer, r *wire.Request, held int) (*limits.Reservation, *wire.Response) {
	if s.sized == nil || r.CachedOnly || r.IsWrite() {
		return nil, nil
	}
	size := func() (int, bool) {
		bytes, known := s.sized.ValueBytes(r)
		if r.Op == wire.GetMany {
			got := min(bytes*len(r.Keys), max(0, wire.MaxManyBytes-held))
			if bytes < wire.LongValue { // they are copied into the message
				got *= 2
			}
			return got, known
		}
		return bytes, known
	}
	if bytes, _ := size(); bytes < wire.MinLargeValue {
		return nil, nil
	}
	wanted := limits.Reservation{Consumer: c, Side: limits.SideOf(r.Peer)}
	if r.Op == wire.Get { // requests for the same key share one load
		wanted.Value = limits.SharedValue{Group: r.Group, Key: r.Key}
	}
	got, err := s.Transit.Reserve(ctx, wanted, size)
	if err != nil {
		return nil, wire.Refusal(wire.Overloaded, err)
	}
	return got, nil
}

// ChargeValue reserves memory for a reply's value, unless it is small, or the store holds it.
func (s *Service) ChargeValue(c *limits.Consumer, peer bool, resp *wire.Response, value []byte) *limits.Reservation {
	if len(value) < wire.MinLargeValue || resp.Hit {
		return nil
	}
	return s.Transit.Charge(limits.Reservation{
		Consumer: c, Side: limits.SideOf(peer), Value: limits.SharedValue{Data: unsafe.SliceData(value)}, Bytes: len(value),
	})
}

// Unauthorized logs why a request is refused, and returns the reply.
func (s *Service) Unauthorized(r *http.Request, err error) *wire.Response {
	level := zerolog.WarnLevel
	if auth.IsMisdirected(err) {
		level = zerolog.DebugLevel
	}
	s.Refused.WithLevel(level).Str("from", r.RemoteAddr).Str("method", r.Method).Err(err).Msg("request refused")
	return wire.Refusal(wire.Unauthorized, err)
}

// LogPending logs that a connection is closed because too many have not sent their request yet.
func (s *Service) LogPending() {
	s.crowded.Warn().Msg("too many connections have not sent a complete request; closed the oldest; check for slow or idle clients")
}

// LogLongValue logs that the value of a write is refused, unread, because it has more than most
// bytes.
func (s *Service) LogLongValue(group string, most int) {
	s.tooLarge.Warn().Str("group", fmt.Sprintf("%.*s", maxLoggedGroup, group)).Int("limit", most).
		Msg("rejected a value that is too large; to store such values, raise the group's max-value")
}

// maxLoggedGroup is how many characters are logged of a name that a stranger may have sent.
const maxLoggedGroup = 255

// LogSlow logs that a client is closed because it is too slow.
func (s *Service) LogSlow(from string) {
	s.Refused.Warn().Str("from", from).
		Msg("closed the connection of a slow client to free memory for other requests")
}

// WithTimeLeft returns ctx with a deadline. left is the time that the sender has left, or 0 if it
// has no deadline.
func WithTimeLeft(ctx context.Context, left time.Duration) (context.Context, context.CancelFunc) {
	if left == 0 {
		left = MaxTimeout
	}
	return context.WithTimeout(ctx, min(left, MaxTimeout))
}

// RateLimited returns logger with a limit, for lines that strangers can cause.
func RateLimited(logger zerolog.Logger) zerolog.Logger {
	return logger.Sample(&zerolog.BurstSampler{Burst: maxLogLines, Period: time.Second})
}

// OncePerSecond is RateLimited for lines about a limit, which all say the same.
func OncePerSecond(logger zerolog.Logger) zerolog.Logger {
	return logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Second})
}
