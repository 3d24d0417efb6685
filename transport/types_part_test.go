package transport_test

import (
	"bytes"
	"context"
	"math"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/transport"
)

func TestAMemberGetsOnlyThePartThatItAsksFor(t *testing.T) {
	value := bytes.Repeat([]byte("0123456789"), 10_000)
	whole := transport.Whole{Bytes: int64(len(value)), Digest: xxhash.Sum64(value)}
	everyWay(t, func(t *testing.T, dial dialer) {
		c := dial(t, answer(transport.Response{Value: value, Version: 7, NoStore: true}))
		for part, want := range map[transport.Part]string{
			{}:                                   "",
			{From: 12, Bytes: 3}:                 "234",
			{From: -2, Bytes: 2}:                 "89",
			{From: math.MinInt64, Bytes: 2}:      "01",
			{From: 99_999, Bytes: math.MaxInt64}: "9",
			{From: math.MaxInt64, Bytes: 5}:      "",
		} {
			got, err := c.Do(t.Context(), transport.Request{Group: "g", Key: "k", Peer: true, Part: &part})
			if err != nil || string(got.Value) != want || got.Whole == nil || *got.Whole != whole || got.Lacks(&part) || !got.NoStore {
				t.Errorf("%+v: got %.20q of %+v, no-store %t: %v", part, got.Value, got.Whole, got.NoStore, err)
			}
		}
	})
}

func TestAClientCannotTellAPartFromTheWholeValue(t *testing.T) {
	value := []byte(strings.Repeat("0123456789", 10_000))
	var parts atomic.Int32
	direct := serve(t, transport.ServerConfig{Handler: answer(transport.Response{Value: value, Version: 7})})
	cutting := serve(t, transport.ServerConfig{Handler: &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
		if r.Part == nil {
			return transport.Response{Value: value, Version: 8}
		}
		parts.Add(1)
		whole := transport.Whole{Bytes: int64(len(value)), Digest: xxhash.Sum64(value)}
		from, to := r.Part.In(whole.Bytes)
		return transport.Response{Value: value[from:to], Whole: &whole, Version: 9}
	}}})
	tag := curl(t, direct, "HEAD", "/_gocache/g/k").header.Get("Etag")
	for _, spec := range []string{"0-0", "13-27", "-3", "-200000", "99995-", "0-", "99999-200000", "100000-", "-0", "3-1", "5", "-", "a-b", " 4 - 6 "} {
		for _, condition := range []string{"X: y", "If-Range: " + tag, `If-Range: "other"`, "If-None-Match: " + tag, `If-Match: "other"`} {
			for _, method := range []string{"GET", "HEAD"} {
				got := curl(t, cutting, method, "/_gocache/g/k", "Range: bytes="+spec, condition)
				want := curl(t, direct, method, "/_gocache/g/k", "Range: bytes="+spec, condition)
				if got.status != want.status || got.body != want.body {
					t.Errorf("%s %q, %s: got %d %.20q, want %d %.20q", method, spec, condition, got.status, got.body, want.status, want.body)
				}
				for _, name := range []string{"Etag", "Content-Length", "Content-Range"} {
					if got.header.Get(name) != want.header.Get(name) {
						t.Errorf("%s %q, %s: %s is %q, want %q", method, spec, condition, name, got.header.Get(name), want.header.Get(name))
					}
				}
			}
		}
	}
	if parts.Load() < 100 {
		t.Errorf("only %d requests asked for a part", parts.Load())
	}
}
