package message_test

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

// read returns the result of the Read function for the kind of a request, or nil if there is none.
func read(r *transport.Request) any {
	switch message.KindOf(r) {
	case message.KindGet, message.KindGetMany:
		return message.ReadGet(r)
	case message.KindPeek, message.KindPeekMany:
		return message.ReadPeek(r)
	case message.KindWrite:
		var m message.Write
		message.ReadWrite(r, &m)
		return m
	case message.KindPropagation:
		return message.ReadPropagation(r)
	case message.KindHandoff:
		m := message.Handoff(message.ReadPropagation(r))
		m.Action = 0 // ignored
		return m
	case message.KindHold:
		return message.ReadHold(r)
	case message.KindHandoffBatch, message.KindSnapshot, message.KindViews, message.KindLease:
		return message.Payload(r)
	default:
		return nil
	}
}

// requestCase is a typed request, and how it arrives.
type requestCase struct {
	name string
	send func(ctx context.Context, to *member) // if nil, wire is sent as it is
	wire transport.Request                     // without Peer, which all have
	kind message.Kind
	read any
}

var (
	data   = []byte("data")
	keys   = []string{"k", "l"}
	borrow = message.Borrow{From: 11, Asked: 12, Wants: 13}
	entry  = message.Entry{
		Data: data, Version: 21, Sent: expiry.Sent{TTL: time.Minute, Flags: 22, Touched: 23, Life: "life"},
	}
	change = message.Change{
		Op: message.Increment, Create: true, Flags: 31, TTL: time.Hour, CAS: 32, Delta: 33, Initial: 34, Data: data,
	}
)

func getCases() []requestCase {
	get := message.Get{Borrow: borrow, Waited: 3 * time.Millisecond, NewerThan: 14, Nested: true, Hint: 15}
	return []requestCase{{
		name: "Get",
		send: func(ctx context.Context, to *member) { get.Send(ctx, to.route(), "k", new(message.GetReply)) },
		wire: transport.Request{
			Op: transport.Get, Group: "g", Key: "k",
			Sender: 11, Sent: 12, Wants: 13, Version: 14, Hint: 15, Nested: true, Waited: 3 * time.Millisecond,
		},
		kind: message.KindGet, read: get,
	}, {
		name: "Get that has waited for under a millisecond",
		send: func(ctx context.Context, to *member) {
			brief := message.Get{Waited: 999 * time.Microsecond}
			brief.Send(ctx, to.route(), "k", new(message.GetReply))
		},
		wire: transport.Request{Op: transport.Get, Group: "g", Key: "k"},
		kind: message.KindGet, read: message.Get{},
	}, {
		name: "Get of a part",
		send: func(ctx context.Context, to *member) {
			new(message.Get).SendPart(ctx, to.route(), "k", &transport.Part{From: -5, Bytes: 4}, new(message.GetReply))
		},
		wire: transport.Request{Op: transport.Get, Group: "g", Key: "k", Part: &transport.Part{From: -5, Bytes: 4}},
		kind: message.KindGet, read: message.Get{},
	}, {
		name: "Get of many keys",
		send: func(ctx context.Context, to *member) { get.SendMany(ctx, to.route(), keys, new(message.GetReplies)) },
		wire: transport.Request{
			Op: transport.GetMany, Group: "g", Keys: keys,
			Sender: 11, Sent: 12, Wants: 13, Version: 14, Hint: 15, Nested: true, Waited: 3 * time.Millisecond,
		},
		kind: message.KindGetMany, read: get,
	}}
}

func peekCases() []requestCase {
	return []requestCase{{
		name: "Peek",
		send: func(ctx context.Context, to *member) { message.Peek{}.Send(ctx, to.peer, "g", "k") },
		wire: transport.Request{Op: transport.Get, Group: "g", Key: "k", CachedOnly: true},
		kind: message.KindPeek, read: message.Peek{},
	}, {
		name: "Peek that accepts a stale value",
		send: func(ctx context.Context, to *member) {
			message.Peek{AcceptsStale: true, Insist: true, View: 9}.Send(ctx, to.peer, "g", "k")
		},
		wire: transport.Request{Op: transport.Get, Group: "g", Key: "k", CachedOnly: true, Stale: true, View: 9},
		kind: message.KindPeek, read: message.Peek{AcceptsStale: true, View: 9},
	}, {
		name: "Peek of many keys",
		wire: transport.Request{Op: transport.GetMany, Group: "g", Keys: keys, CachedOnly: true},
		kind: message.KindPeekMany, read: message.Peek{},
	}, {
		name: "HasValue",
		send: func(ctx context.Context, to *member) { _, _ = message.HasValue(ctx, to.peer, "g", "k", 7) },
		wire: transport.Request{Op: transport.Get, Group: "g", Key: "k", CachedOnly: true, Version: 7},
		kind: message.KindHasValue,
	}, {
		name: "Describe",
		send: func(ctx context.Context, to *member) { message.Describe(ctx, to.peer, "g", keys) },
		wire: transport.Request{Op: transport.GetMany, Group: "g", Keys: keys, CachedOnly: true, Version: math.MaxUint64},
		kind: message.KindDescribe,
	}}
}

func writeCases() []requestCase {
	write := message.Write{Change: change, Key: "k", Borrow: borrow, ID: 35, Expires: 36, Repeated: true}
	return []requestCase{{
		name: "Write",
		send: func(ctx context.Context, to *member) { _ = write.Send(ctx, to.peer, "g", new(message.WriteReply)) },
		wire: transport.Request{
			Op: transport.Order, Group: "g", Key: "k", Sender: 11, Sent: 12, Wants: 13,
			Change: &transport.Change{
				Op: 6, Create: true, Flags: 31, TTL: time.Hour, CAS: 32, Delta: 33, Initial: 34, Data: data,
				ID: 35, Expires: 36, Repeated: true,
			},
		},
		kind: message.KindWrite, read: write,
	}, {
		name: "Write with an unknown operation",
		wire: transport.Request{Op: transport.Order, Group: "g", Key: "k", Change: &transport.Change{Op: 99}},
		kind: message.KindWrite, read: message.Write{Change: message.Change{Op: 99}, Key: "k"},
	}, {
		name: "AskClock",
		send: func(ctx context.Context, to *member) { _, _ = message.AskClock(ctx, to.peer, "g") },
		wire: transport.Request{Op: transport.Order, Group: "g", Change: &transport.Change{Op: 20}},
		kind: message.KindClock,
	}, {
		name: "Update from a member",
		wire: transport.Request{Op: transport.Update, Group: "g", Key: "k", Sent: 7, Change: new(change.Encode(35))},
		kind: message.KindUnknown,
	}, {
		name: "Set without a version",
		wire: transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: data, Sent: 7},
		kind: message.KindUnknown,
	}}
}

func propagationCase(name string, m message.Propagation, wire transport.Request) requestCase {
	send := func(ctx context.Context, to *member) { _, _ = m.Send(ctx, to.peer, "g") }
	return requestCase{name: name, send: send, wire: wire, kind: message.KindPropagation, read: m}
}

func propagationCases() []requestCase {
	store := message.Propagation{Action: message.StoreKey, View: 9, Key: "k", Entry: entry}
	set := transport.Request{
		Op: transport.Set, Group: "g", Key: "k", Value: data, Version: 21, View: 9,
		TTL: time.Minute, Flags: 22, Touched: 23, Life: "life",
	}
	version := message.Entry{Version: 21}
	outdated := message.Propagation{Action: message.RemoveKey, Key: "k", Entry: version}
	hold := message.Hold{Prefix: "p", ID: 41, From: 42}
	return []requestCase{
		propagationCase("StoreKey", store, set),
		propagationCase("RemoveKey", store.AsRemoval(),
			transport.Request{Op: transport.Remove, Group: "g", Key: "k", Version: 21, View: 9}),
		propagationCase("RemovePrefix", message.Propagation{Action: message.RemovePrefix, Key: "p", Entry: version, Hold: 41},
			transport.Request{Op: transport.RemovePrefix, Group: "g", Key: "p", Version: 21, Sent: 41}),
		propagationCase("Purge", message.Propagation{Action: message.Purge, Entry: version, Hold: 41},
			transport.Request{Op: transport.Purge, Group: "g", Version: 21, Sent: 41}),
		{
			name: "RemoveKey that is offered",
			send: func(ctx context.Context, to *member) { outdated.Offer(ctx, to.peer, "g") },
			wire: transport.Request{Op: transport.Remove, Group: "g", Key: "k", Version: 21},
			kind: message.KindPropagation, read: outdated,
		}, {
			name: "Hold",
			send: func(ctx context.Context, to *member) { hold.Send(ctx, to.peer, "g") },
			wire: transport.Request{
				Op: transport.Order, Group: "g", Key: "p", Sender: 42, Change: &transport.Change{Op: 18, ID: 41},
			},
			kind: message.KindHold, read: hold,
		},
	}
}

func handoffCases() []requestCase {
	fresh := message.Handoff{Key: "k", Entry: entry}
	stale := message.Handoff{Key: "k", Entry: message.Entry{Data: data, Version: 21, Sent: expiry.Sent{Life: "life", Stale: true}}}
	set := transport.Request{
		Op: transport.Set, Group: "g", Key: "k", Value: data, Version: 21, TTL: time.Minute, Flags: 22, Touched: 23, Life: "life",
		CachedOnly: true,
	}
	checked := message.Handoff{Key: "k", Entry: entry, Check: message.Check{Expires: 1 << 62}}
	checkedSet := set
	checkedSet.Change = &transport.Change{Expires: 1 << 62}
	return []requestCase{{
		name: "Handoff with a Check",
		send: func(ctx context.Context, to *member) { _, _ = checked.Send(ctx, to.peer, "g") },
		wire: checkedSet, kind: message.KindHandoff, read: checked,
	}, {
		name: "Handoff",
		send: func(ctx context.Context, to *member) { _, _ = fresh.Send(ctx, to.peer, "g") },
		wire: set, kind: message.KindHandoff, read: fresh,
	}, {
		name: "Handoff of a stale value",
		send: func(ctx context.Context, to *member) { _, _ = stale.Send(ctx, to.peer, "g") },
		wire: transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: data, Version: 21, Life: "life", Stale: true, CachedOnly: true},
		kind: message.KindHandoff, read: stale,
	}, {
		name: "batch of Handoffs",
		send: func(ctx context.Context, to *member) {
			_, _ = message.Entries{View: 9, Expires: 24, Data: data}.HandOff(ctx, to.peer, "g")
		},
		wire: transport.Request{Op: transport.Order, Group: "g", View: 9, Change: &transport.Change{Op: 23, Data: data, Expires: 24}},
		kind: message.KindHandoffBatch, read: data,
	}}
}

func serviceCases() []requestCase {
	return []requestCase{{
		name: "messages about views",
		wire: transport.Request{Op: transport.Order, Group: transport.ViewGroup, Key: "label", Change: &transport.Change{Op: 21, Data: data}},
		kind: message.KindViews, read: data,
	}, {
		name: "AskAboutSnapshot",
		send: func(ctx context.Context, to *member) { _, _ = message.AskAboutSnapshot(ctx, to.peer, data, 51) },
		wire: transport.Request{Op: transport.Order, Group: "\x00snapshot", Sent: 51, Change: &transport.Change{Op: 21, Data: data}},
		kind: message.KindSnapshot, read: data,
	}, {
		name: "SendLease",
		send: func(ctx context.Context, to *member) { _, _ = message.SendLease(ctx, to.peer, "g", data) },
		wire: transport.Request{Op: transport.Order, Group: "\x00lend", Change: &transport.Change{Op: 22, Data: data}},
		kind: message.KindLease, read: data,
	}, {
		name: "Get for a service",
		wire: transport.Request{Op: transport.Get, Group: transport.ViewGroup, Key: "k"},
		kind: message.KindUnknown,
	}, {
		name: "unknown operation of a service",
		wire: transport.Request{Op: transport.Order, Group: "\x00lend", Change: &transport.Change{Op: 21}},
		kind: message.KindUnknown,
	}}
}

func TestKindOfEachRequestAndItsFieldsSurviveTheWire(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		for _, cases := range [][]requestCase{
			getCases(), peekCases(), writeCases(), propagationCases(), handoffCases(), serviceCases(),
		} {
			for _, c := range cases {
				t.Run(c.name, func(t *testing.T) { c.check(t, m) })
			}
		}
	})
}

func (c requestCase) check(t *testing.T, m *member) {
	c.wire.Peer = true
	m.failWith(transport.Unavailable)
	if c.send != nil {
		c.send(t.Context(), m)
	} else if _, err := m.client.Do(t.Context(), c.wire); err != nil {
		t.Fatal(err)
	}
	received := m.requests()
	if len(received) != 1 {
		t.Fatalf("%d requests have arrived", len(received))
	}
	r := &received[0]
	wantEqual(t, "change", r.Change, c.wire.Change)
	wantEqual(t, "request", *r, c.wire)
	wantEqual(t, "kind", message.KindOf(r), c.kind)
	wantEqual(t, "typed request", read(r), c.read)
}

// KindOf and the Read functions rely on this.
func TestKindOfGetsAChangeEvenIfTheSenderHasSetNone(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		for _, op := range []transport.Op{transport.Order, transport.Update} {
			m.failWith(transport.Unsupported)
			if _, err := m.client.Do(t.Context(), transport.Request{Op: op, Group: "g", Key: "k", Peer: true}); err != nil {
				t.Fatal(err)
			}
			wantEqual(t, op, m.requests()[0].Change, &transport.Change{})
		}
	})
}

func TestObserveRefusesOnlyAVersionThatIsFarAhead(t *testing.T) {
	soon := uint64(time.Now().Add(time.Hour).UnixNano())
	for name, c := range map[string]struct {
		request           transport.Request
		accepted, advance bool
	}{
		"Version":           {transport.Request{Op: transport.Set, Version: soon}, true, true},
		"Sent":              {transport.Request{Op: transport.Get, Sent: soon}, true, true},
		"Version far ahead": {transport.Request{Op: transport.GetMany, Version: math.MaxUint64, Sent: soon}, false, false},
		"Sent far ahead":    {transport.Request{Op: transport.Get, Sent: math.MaxUint64}, true, false},
		"Describe":          {transport.Request{Op: transport.GetMany, CachedOnly: true, Version: math.MaxUint64}, true, false},
	} {
		var clock hlc.Clock
		wantEqual(t, name+" is accepted", message.Observe(&clock, &c.request), c.accepted)
		wantEqual(t, name+" advances the clock", clock.Now() > soon, c.advance)
	}
}

func TestIsRemovalMatchesOnlyInvalidations(t *testing.T) {
	for op := transport.Get; op < transport.Order; op++ {
		r := transport.Request{Op: op, Change: &transport.Change{Op: 17}}
		wantEqual(t, op, message.IsRemoval(&r), op == transport.Remove || op == transport.RemovePrefix)
	}
	for op := range uint8(30) {
		r := transport.Request{Op: transport.Order, Change: &transport.Change{Op: op}}
		wantEqual(t, op, message.IsRemoval(&r), op == 17 || op == 18)
	}
}

// FuzzKindOf builds the requests that a server can deliver: their operation is known, and they have
// a Change if and only if it needs one.
func FuzzKindOf(f *testing.F) {
	for _, group := range []string{"g", "\x00", "\x00member", transport.ViewGroup, "\x00snapshot", "\x00lend"} {
		for op := range uint8(transport.Order) {
			f.Add(op, group, uint8(0), false, uint64(0), uint64(0))
			f.Add(op, group, uint8(1), true, uint64(math.MaxUint64), uint64(1))
		}
		for changeOp := uint8(16); changeOp <= 24; changeOp++ {
			f.Add(uint8(transport.Order), group, changeOp, false, uint64(0), uint64(1))
		}
	}
	f.Fuzz(func(t *testing.T, op uint8, group string, changeOp uint8, cachedOnly bool, version, sent uint64) {
		r := transport.Request{
			Op: transport.Op(op), Group: group, Peer: true, CachedOnly: cachedOnly, Version: version, Sent: sent,
		}
		if !r.Op.IsKnown() || group == "" {
			return
		}
		if r.Op.HasChange() {
			r.Change = &transport.Change{Op: changeOp}
		}
		kind := message.KindOf(&r)
		isPropagated := r.IsWrite() && !r.Op.HasChange()
		isOfClients := r.Op == transport.Update || (isPropagated && version == 0)
		if want := !message.IsService(group) && !isOfClients; kind.IsForGroup() != want {
			t.Errorf("a request for the group %q has the kind %d", group, kind)
		}
		read(&r)
		message.IsRemoval(&r)
		message.Observe(new(hlc.Clock), &r)
	})
}
