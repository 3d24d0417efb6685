package node

import (
	"context"
	"net/http"
	"net/url"

	"github.com/p2pcache/p2pcache/transport"
)

// A load serves all callers of its key, so it must not depend on the context values of the one that
// began it. It gets only that caller's trace, by the same two hooks on every member.

// The headers of W3C Trace Context.
const (
	headerTraceParent = "Traceparent"
	headerTraceState  = "Tracestate"
)

// requestTrace has the trace headers of an incoming request.
type requestTrace struct{ parent, state string }

// requestTraceKey is the context key of a requestTrace.
type requestTraceKey struct{}

// loadValues implements keystate.Config.Values.
func (g *Group) loadValues(caller context.Context) context.Context {
	if g.options.SeesCallerValues {
		return caller
	}
	cfg := &g.node.cfg
	if cfg.RequestContext == nil {
		return context.Background()
	}
	trace, _ := caller.Value(requestTraceKey{}).(requestTrace)
	if cfg.TraceParent != nil {
		if parent := cfg.TraceParent(caller); parent != "" {
			trace.parent = parent
		}
	}
	return keepingTrace(cfg.RequestContext)(trace.request())
}

// request returns a request with no other header than those of the trace.
func (t requestTrace) request() *http.Request {
	r := &http.Request{
		Method: http.MethodGet, URL: &url.URL{Path: transport.Prefix}, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{}, Body: http.NoBody,
	}
	if t.parent != "" {
		r.Header.Set(headerTraceParent, t.parent)
	}
	if t.state != "" {
		r.Header.Set(headerTraceState, t.state)
	}
	return r
}

// keepingTrace wraps Config.RequestContext, which may be nil. It keeps a request's trace headers
// for its loads, because Config.TraceParent may be nil too, and returns no Tracestate.
func keepingTrace(derive func(*http.Request) context.Context) func(*http.Request) context.Context {
	if derive == nil {
		return nil
	}
	return func(r *http.Request) context.Context {
		trace := requestTrace{parent: r.Header.Get(headerTraceParent), state: r.Header.Get(headerTraceState)}
		if trace.parent == "" {
			return derive(r)
		}
		return context.WithValue(derive(r), requestTraceKey{}, trace)
	}
}
