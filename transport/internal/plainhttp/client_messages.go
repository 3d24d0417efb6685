package plainhttp

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// maxUnaskedBody is the longest body that is sent without waiting for "100 Continue", in bytes. If
// net/http's server refuses a request, it still reads that much, so that the client can finish
// sending and read the reply.
const maxUnaskedBody = 256 << 10

// longestTimeout is service.MaxTimeout in milliseconds. It means the same as no deadline.
const longestTimeout = "3600000"

// method returns the HTTP method for op.
func method(op wire.Op) (string, error) {
	switch op {
	case wire.Get:
		return http.MethodGet, nil
	case wire.Set:
		return http.MethodPut, nil
	case wire.Remove, wire.Purge, wire.RemovePrefix:
		return http.MethodDelete, nil
	case wire.GetMany:
		return http.MethodPost, nil
	case wire.Update, wire.Order:
		return http.MethodPatch, nil
	}
	return "", fmt.Errorf("unknown operation %d", op)
}

// httpRequest returns r as a signed HTTP request. receiver is the verifier that it is signed for,
// or empty.
func (p *Client) httpRequest(ctx context.Context, r wire.Request, receiver string) (*http.Request, error) {
	u := p.URL()
	u.RawPath, u.RawQuery = wire.RequestPath(u.Path, r), wire.RequestQuery(r)
	var err error
	if u.Path, err = url.PathUnescape(u.RawPath); err != nil {
		return nil, err
	}
	// Without the protocol version, net/http would not wait for "100 Continue".
	req := &http.Request{ProtoMajor: 1, ProtoMinor: 1, URL: &u, Host: u.Host, Header: requestHeader(ctx, r, p.Token)}
	req = req.WithContext(ctx)
	if req.Method, err = method(r.Op); err != nil {
		return nil, err
	}
	body := wire.RequestBody(r)
	if len(body) > 0 {
		req.ContentLength = int64(len(body))
		req.Body = borrowedBody{wire.Borrow(body)}
	}
	if receiver != "" {
		req.Header.Set(wire.HeaderReceiver, receiver)
	}
	p.nameMember(req.Header)
	p.signer.Sign(req, body)
	return req, nil
}

// nameMember says whom a request is for.
func (p *Client) nameMember(h http.Header) {
	if p.Member != "" {
		h.Set(wire.HeaderMember, p.Member)
	}
	wire.SetVersion(h, wire.HeaderProcess, p.Process)
}

// borrowedBody is the body of a request. If the reply comes early, net/http goes on reading it.
type borrowedBody struct{ *wire.Borrowed }

// Close implements io.Closer.
func (borrowedBody) Close() error { return nil }

// requestHeader returns the header fields for r, except those of the signature.
func requestHeader(ctx context.Context, r wire.Request, token string) http.Header {
	h := http.Header{}
	if token != "" {
		h.Set(auth.HeaderToken, auth.Bearer+token)
	}
	if r.Peer {
		h.Set(wire.HeaderPeer, "1")
		wire.SetVersion(h, wire.HeaderVersion, r.Version)
		wire.SetVersion(h, wire.HeaderSent, r.Sent)
		wire.SetVersion(h, wire.HeaderView, r.View)
		if !r.IsWrite() || r.Op == wire.Order {
			wire.SetRead(h, &r)
		}
	} else {
		h.Set("Accept", acceptedType(r.Op)) // a missing Accept could mean protobuf
	}
	if deadline, ok := ctx.Deadline(); ok {
		h.Set(wire.HeaderTimeout, strconv.FormatInt(max(1, wire.CeilMillis(time.Until(deadline))), 10))
	} else if r.Op == wire.Get && !r.Peer { // without the field, an object would come as a stream
		h.Set(wire.HeaderTimeout, longestTimeout)
	}
	switch r.Op {
	case wire.Set:
		describeSet(h, r)
	case wire.GetMany, wire.Update:
		h.Set("Content-Type", wire.TypeProtobuf)
	case wire.Order:
		h.Set("Content-Type", wire.TypeOrder)
	}
	if r.IsWrite() && wire.BodyLength(&r) > maxUnaskedBody {
		h.Set("Expect", "100-continue")
	}
	if r.CachedOnly {
		h.Add("Cache-Control", "only-if-cached")
	}
	if trace := wire.ValidTrace(r.Trace); trace != "" {
		h.Set(wire.HeaderTrace, trace)
	}
	return h
}

func acceptedType(op wire.Op) string {
	if op == wire.GetMany {
		return wire.TypeProtobuf
	}
	return wire.TypeRaw
}

func describeSet(h http.Header, r wire.Request) {
	if r.TTL > 0 {
		h.Set(wire.HeaderTTL, strconv.FormatInt(wire.CeilMillis(r.TTL), 10))
	}
	if r.Peer {
		wire.SetVersion(h, wire.HeaderFlags, uint64(r.Flags))
		wire.SetVersion(h, wire.HeaderTouched, uint64(r.Touched))
		wire.SetLife(h, &r)
	}
}

// readReply reads the reply to r.
func readReply(reply *http.Response, r wire.Request) (wire.Response, error) {
	resp, err := readOutcome(reply, r)
	if err == nil && r.Peer && r.Op == wire.Get {
		err = wire.ParseReadReply(reply.Header, &resp)
	}
	return resp, err
}

// readOutcome reads how r ended, and accepts only what a member would send. Another server may have
// the member's address by now, and must not be trusted to hold a value or to have removed one.
func readOutcome(reply *http.Response, r wire.Request) (wire.Response, error) {
	switch {
	case (r.Op == wire.Get || r.Op == wire.Update) && reply.StatusCode == http.StatusOK && reply.Header.Get("Content-Type") == wire.TypeRaw:
		return readValue(reply, r)
	case r.Op == wire.GetMany && reply.StatusCode == http.StatusOK && reply.Header.Get("Content-Type") == wire.TypeProtobuf:
		return readMany(reply, r)
	case r.Op == wire.Order && reply.StatusCode == http.StatusOK && reply.Header.Get("Content-Type") == wire.TypeOrder:
		return readOrdered(reply, r)
	case r.IsWrite() && r.Op != wire.Order && reply.StatusCode == http.StatusNoContent:
		v, err := wire.ParseVersion(reply.Header, wire.HeaderVersion)
		return wire.Response{Version: v}, err
	}
	return readError(reply)
}

func readValue(reply *http.Response, r wire.Request) (wire.Response, error) {
	ttl, err := wire.ParseMillis(reply.Header, wire.HeaderTTL)
	if err != nil {
		return wire.Response{}, err
	}
	v, err := wire.ParseVersion(reply.Header, wire.HeaderVersion)
	if err != nil {
		return wire.Response{}, err
	}
	flags, touched, err := wire.ParseMarks(reply.Header)
	if err != nil {
		return wire.Response{}, err
	}
	value, err := wire.ReadBody(reply.Body, reply.ContentLength, wire.ReplyLimit(r))
	if err != nil {
		return wire.Response{}, fmt.Errorf("failed to read the value: %w", err)
	}
	return wire.Response{Value: value, TTL: ttl, Flags: flags, Touched: touched, Version: v}, nil
}

// readOrdered reads the reply to an Order, which is a message Reply whatever its code.
func readOrdered(reply *http.Response, r wire.Request) (wire.Response, error) {
	body, err := wire.ReadBody(reply.Body, reply.ContentLength, wire.ReplyLimit(r)+wire.MaxReplyHead)
	if err != nil {
		return wire.Response{}, fmt.Errorf("failed to read the response: %w", err)
	}
	resp, _, err := wire.ParseReplyTo(body)
	return resp, err
}

func readMany(reply *http.Response, r wire.Request) (wire.Response, error) {
	body, err := wire.ReadBody(reply.Body, reply.ContentLength, wire.MaxReplies(r))
	if err != nil {
		return wire.Response{}, fmt.Errorf("failed to read the values: %w", err)
	}
	resp := wire.Response{Value: body}
	err = wire.ParseItems(&r, &resp)
	return resp, err
}

// readError reads a member's error reply.
func readError(reply *http.Response) (wire.Response, error) {
	code, ok := wire.CodeOf(reply.Header.Get(wire.HeaderError))
	if !ok || code == wire.OK {
		return wire.Response{}, fmt.Errorf("unexpected response %.100q, which is not from a p2pcache member; check the address and any proxy", reply.Status)
	}
	text, err := io.ReadAll(io.LimitReader(reply.Body, wire.MaxErrorText+1))
	if err != nil {
		return wire.Response{}, fmt.Errorf("failed to read the error response: %w", err)
	}
	v, err := wire.ParseVersion(reply.Header, wire.HeaderVersion)
	return wire.Response{Code: code, Text: strings.TrimSuffix(string(text), "\n"), Version: v}, err
}
