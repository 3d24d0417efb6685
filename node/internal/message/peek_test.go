package message_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

func TestPeekRepliesSurviveTheWire(t *testing.T) {
	wantEqual(t, "not held", message.NotHeld(), transport.Response{Code: transport.NotCached, Text: "not cached"})
	overBoth(t, func(t *testing.T, m *member) {
		for _, life := range []string{"", "life"} {
			held := entry
			held.Life = life
			wire := transport.Response{
				Value: data, Version: 21, TTL: time.Minute, Flags: 22, Touched: 23, Life: life, Hit: true, Source: "local",
			}
			wantEqual(t, "encoded", held.PeekReply(), wire)

			m.replyWith(wire)
			got, err := message.Peek{AcceptsStale: true}.Send(t.Context(), m.peer, "g", "k")
			held.Stale = life != ""
			wantEqual(t, "found", err == nil, true)
			wantEqual(t, "decoded", got, held)
		}
		for _, code := range errorCodes() {
			m.failWith(code)
			_, err := message.Peek{}.Send(t.Context(), m.peer, "g", "k")
			wantEqual(t, code, err == nil, false)
			hasNone := code == transport.NotCached || code == transport.UnknownGroup || code == transport.TooLarge
			wantEqual(t, code, errors.Is(err, message.ErrNotHeld), hasNone)
		}
		wantEqual(t, "withheld", message.Withheld(), transport.Response{Code: transport.NotCached, Text: "withheld"})
		m.replyWith(message.Withheld())
		_, err := message.Peek{}.Send(t.Context(), m.peer, "g", "k")
		wantEqual(t, "a withheld entry may exist", err != nil && !errors.Is(err, message.ErrNotHeld), true)
	})
}

func TestHasValueFailsUnlessTheMemberKnows(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		for _, code := range transport.Codes() {
			m.failWith(code)
			has, err := message.HasValue(t.Context(), m.peer, "g", "k", 7)
			knows := code == transport.OK || code == transport.NotCached || code == transport.UnknownGroup
			wantEqual(t, code, has, code == transport.OK)
			wantEqual(t, code, err == nil, knows)
		}
	})
}

func TestDescribeHasAResultForEachKey(t *testing.T) {
	want := []message.Description{{UnwrittenFor: time.Second}, {IsHeld: true, UnwrittenFor: time.Millisecond}}
	wire := transport.Response{Items: []transport.Response{{Code: transport.NotCached, Waited: time.Second}, {Waited: time.Millisecond}}}
	wantEqual(t, "encoded", message.DescribeReply(keys, func(key string) message.Description { return want[slices.Index(keys, key)] }), wire)
	overBoth(t, func(t *testing.T, m *member) {
		m.replyWith(wire)
		wantEqual(t, "decoded", message.Describe(t.Context(), m.peer, "g", keys), want)
		wantEqual(t, "without a reply", message.Describe(canceled(t), m.peer, "g", keys), make([]message.Description, 2))
		m.failWith(transport.UnknownGroup)
		wantEqual(t, "without the group", message.Describe(t.Context(), m.peer, "g", keys), make([]message.Description, 2))
	})
}
