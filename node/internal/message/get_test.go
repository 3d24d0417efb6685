package message_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

// getReplyCase is a reply to a Get, and how it is sent.
type getReplyCase struct {
	name  string
	reply message.GetReply
	wire  transport.Response
	from  keystate.Source // as the sender of the Get sees it
}

var item = message.Item{Data: data, Flags: 1, Touched: 2, TTL: time.Minute, Version: 3}

func getReplyCases() []getReplyCase {
	failed := message.Decline(message.Failure{Code: transport.Origin, Text: "why", Causes: "0badcafe"})
	failed.CurrentFor = time.Second
	return []getReplyCase{{
		name:  "hit",
		reply: message.GetReply{From: keystate.FromLocal, Item: item, Receipt: 4},
		wire: transport.Response{
			Value: data, Flags: 1, Touched: 2, TTL: time.Minute, Version: 3, Loan: 4, Hit: true, Source: "local",
		},
		from: keystate.FromPeer,
	}, {
		name:  "copy",
		reply: message.GetReply{From: keystate.FromCopy, Item: message.Item{Data: data}},
		wire:  transport.Response{Value: data, Hit: true, Source: "hot"},
		from:  keystate.FromPeer,
	}, {
		name:  "value of a former holder",
		reply: message.GetReply{From: keystate.FromPeer, Item: message.Item{Data: data}},
		wire:  transport.Response{Value: data, Source: "peer"},
		from:  keystate.FromPeer,
	}, {
		name: "load",
		reply: message.GetReply{
			From: keystate.FromOrigin, Item: message.Item{Data: data}, NoStore: true, Private: true,
			CurrentFor: time.Second, LoadAge: time.Millisecond,
		},
		wire: transport.Response{
			Value: data, Source: "origin", NoStore: true, Private: true, Waited: time.Second, LoadAge: time.Millisecond,
		},
		from: keystate.FromPeerLoad,
	}, {
		name:  "stale value",
		reply: message.GetReply{From: keystate.FromStale, Item: message.Item{Data: data}},
		wire:  transport.Response{Value: data, Source: "stale"},
		from:  keystate.FromStale,
	}, {
		name:  "absent",
		reply: message.GetReply{Status: message.StatusAbsent, From: keystate.FromOrigin, Item: message.Item{Version: 3}},
		wire:  transport.Response{Code: transport.NotFound, Text: "not found", Version: 3, Source: "origin"},
		from:  keystate.FromPeerLoad,
	}, {
		name:  "no origin",
		reply: message.GetReply{Status: message.StatusNoOrigin, From: keystate.FromOrigin, Item: message.Item{Version: 3}},
		wire:  transport.Response{Code: transport.NotFound, Text: "no origin", Version: 3, Source: "origin"},
		from:  keystate.FromPeerLoad,
	}, {
		name:  "failed",
		reply: failed,
		wire:  transport.Response{Code: transport.Origin, Text: "why", Causes: "0badcafe", Waited: time.Second},
		from:  keystate.FromPeer,
	}, {
		name:  "not the owner",
		reply: message.DeclineAsNotOwner("b"),
		wire:  transport.Response{Code: transport.NotCached, Text: "b does not own the key"},
		from:  keystate.FromPeer,
	}, {
		name:  "declined",
		reply: message.Decline(message.Failure{Code: transport.Unavailable, Text: "why"}),
		wire:  transport.Response{Code: transport.Unavailable, Text: "why"},
		from:  keystate.FromPeer,
	}}
}

// received returns the reply as the sender of the Get sees it.
func (c *getReplyCase) received() message.GetReply {
	want := c.reply
	want.From = c.from
	want.CurrentFor = c.wire.Waited
	return want
}

func TestGetRepliesSurviveTheWire(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		var got message.GetReply // reused, as in a fetch
		for _, c := range getReplyCases() {
			var encoded transport.Response
			c.reply.Encode(&encoded)
			wantEqual(t, c.name+", encoded", encoded, c.wire)

			m.replyWith(c.wire)
			new(message.Get).Send(t.Context(), m.route(), "k", &got)
			want := c.received()
			if m.plain { // it does not tell members the source
				want.From = keystate.FromPeer
			}
			wantEqual(t, c.name+", decoded", got, want)
		}
	})
}

func TestGetOfManyKeysHasAReplyForEach(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		cases := getReplyCases()
		var names []string
		var items []transport.Response
		for _, c := range cases {
			names = append(names, c.name)
			items = append(items, c.wire)
		}
		m.replyWith(transport.Response{Items: items})
		var replies message.GetReplies
		new(message.Get).SendMany(t.Context(), m.route(), names, &replies)
		var got message.GetReply
		for _, c := range cases {
			if !replies.Next(&got) {
				t.Fatalf("no reply for %s", c.name)
			}
			wantEqual(t, c.name, got, c.received())
		}
		if replies.Next(&got) {
			t.Error("there are more replies than keys")
		}

		new(message.Get).SendMany(t.Context(), m.route(), names[1:], &replies)
		wantEqual(t, "status with a reply too many", replies.Status, message.StatusNoReply)
		wantEqual(t, "Next with a reply too many", replies.Next(&got), false)
	})
}

func TestGetOfManyKeysDropsAVersionThatIsFarAhead(t *testing.T) {
	m := newMember(t, false)
	soon := uint64(time.Now().Add(time.Hour).UnixNano())
	m.replyWith(transport.Response{Items: []transport.Response{{Version: soon}, {Version: 1 << 63}}})
	var replies message.GetReplies
	new(message.Get).SendMany(t.Context(), m.route(), keys, &replies)
	for _, want := range []uint64{soon, 0} {
		var got message.GetReply
		wantEqual(t, "Next", replies.Next(&got), true)
		wantEqual(t, "version", got.Version, want)
	}
	if m.clock.Now() <= soon {
		t.Error("the clock has not advanced")
	}
}

func TestGetHasAStatusForEachCode(t *testing.T) {
	statuses := map[transport.Code]message.Status{
		transport.NotFound: message.StatusAbsent, transport.NotCached: message.StatusNotOwner,

		transport.TooLarge: message.StatusFailed, transport.Origin: message.StatusFailed,
		transport.Timeout: message.StatusFailed, transport.Overloaded: message.StatusFailed,

		transport.UnknownGroup: message.StatusDeclined, transport.Superseded: message.StatusDeclined,
		transport.BadRequest: message.StatusDeclined, transport.Unauthorized: message.StatusDeclined,
		transport.Unreachable: message.StatusDeclined, transport.Unavailable: message.StatusDeclined,
		transport.Internal: message.StatusDeclined, transport.Omitted: message.StatusDeclined,
		transport.Exists: message.StatusDeclined, transport.Conflict: message.StatusDeclined,
		transport.NotNumber: message.StatusDeclined, transport.Unsupported: message.StatusDeclined,
	}
	overBoth(t, func(t *testing.T, m *member) {
		for _, code := range errorCodes() {
			want := statuses[code]
			m.failWith(code)
			var reply message.GetReply
			new(message.Get).Send(t.Context(), m.route(), "k", &reply)
			wantEqual(t, code, reply.Status, want)
			wantEqual(t, code, reply.Status.IsFinal(), want == message.StatusAbsent || want == message.StatusFailed)
			if want != message.StatusAbsent {
				wantEqual(t, code, reply.Declined, &message.Declined{Failure: message.Failure{Code: code, Text: "why"}})
			}

			var replies message.GetReplies
			new(message.Get).SendMany(t.Context(), m.route(), keys, &replies)
			wantEqual(t, code, replies.Status, want)
			wantEqual(t, code, replies.Next(&reply), false)
		}
	})
}

func TestGetWithoutAReplyKeepsNothingOfAnEarlierOne(t *testing.T) {
	m := newMember(t, false)
	reply := message.GetReply{Item: item, Receipt: 4, Declined: new(message.Declined)}
	new(message.Get).Send(canceled(t), m.route(), "k", &reply)
	wantEqual(t, "reply", reply, message.GetReply{Status: message.StatusNoReply})
	wantEqual(t, "IsFinal", reply.Status.IsFinal(), false)
}

func TestGetSendsTheDeadlineAndTheTraceOfItsRoute(t *testing.T) {
	m := newMember(t, false)
	route := m.route()
	route.Deadline = time.Now().Add(10 * time.Minute)
	route.Trace = "trace"
	new(message.Get).Send(t.Context(), route, "k", new(message.GetReply))
	wantEqual(t, "trace", m.requests()[0].Trace, "trace")
	if off := m.deadline.Sub(route.Deadline).Abs(); off > 5*time.Minute {
		t.Errorf("the deadline is off by %v", off)
	}
}

func TestGetOfAPartAcceptsOnlyThatPartOrTheWholeValue(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		whole := &transport.Whole{Bytes: 1 << 20, Digest: 7}
		for name, c := range map[string]struct {
			wire   transport.Response
			status message.Status
			whole  *transport.Whole
		}{
			"the part":        {transport.Response{Value: data, Whole: whole}, message.StatusFound, whole},
			"the whole value": {transport.Response{Value: []byte("the whole value")}, message.StatusFound, nil},
			"another part":    {transport.Response{Value: data[1:], Whole: whole}, message.StatusDeclined, nil},
		} {
			m.replyWith(c.wire)
			var reply message.GetReply
			got := new(message.Get).SendPart(t.Context(), m.route(), "k", &transport.Part{Bytes: 4}, &reply)
			wantEqual(t, name, got, c.whole)
			wantEqual(t, name, reply.Status, c.status)
		}
	})
}

func TestGetAcceptsOnlyCurrentReplicaValue(t *testing.T) {
	const ownersVersion = 9
	for name, c := range map[string]struct {
		newerThan, want uint64
		isCurrent       bool
	}{
		"current":     {2, item.Version, true},
		"outdated":    {3, ownersVersion, true},
		"overwritten": {0, ownersVersion, false},
	} {
		t.Run(name, func(t *testing.T) {
			owner, replica := newMember(t, false), newMember(t, false)
			peeked := make(chan struct{})
			replica.answerWith(func(*transport.Request) transport.Response {
				close(peeked)
				return transport.Response{Value: data, Version: item.Version}
			})
			owner.answerWith(func(*transport.Request) transport.Response {
				patience := time.Hour
				if c.want == ownersVersion {
					patience = 20 * time.Millisecond // for the replica's reply to come first
				}
				<-peeked
				select {
				case <-time.After(patience):
				case <-t.Context().Done():
				}
				return transport.Response{Value: data, Version: ownersVersion}
			})
			get := message.Get{NewerThan: c.newerThan}
			var reply message.GetReply
			get.SendHedged(t.Context(), owner.route(), "k", replica.peer, func(uint64) bool { return c.isCurrent }, &reply)
			wantEqual(t, "version", reply.Version, c.want)
			peek := transport.Request{Op: transport.Get, Group: "g", Key: "k", Peer: true, CachedOnly: true}
			wantEqual(t, "requests to the replica", replica.requests(), []transport.Request{peek})
		})
	}
}

func TestGetReplyFillsInAnAnswer(t *testing.T) {
	reply := message.GetReply{From: keystate.FromPeerLoad, Item: item, NoStore: true, Private: true}
	var got keystate.Answer
	reply.Answer(&got)
	wantEqual(t, "answer", got, keystate.Answer{
		Data: data, Flags: 1, Touched: 2, TTL: time.Minute, Version: 3, From: keystate.FromPeerLoad, NoStore: true, Private: true,
	})
}

// With a canceled context, package transport allocates nothing. What remains would be a request or
// a response that escapes to the heap.
func TestGetAllocatesNothing(t *testing.T) {
	if testenv.Race {
		t.Skip("the race detector changes what escapes")
	}
	ctx, route := canceled(t), newMember(t, false).route()
	allocs := testing.AllocsPerRun(100, func() {
		get := message.ReadGet(&transport.Request{Sender: 11})
		var reply message.GetReply
		get.Send(ctx, route, "k", &reply)
		var replies message.GetReplies
		get.SendMany(ctx, route, keys, &replies)

		reply = message.GetReply{From: keystate.FromLocal, Item: item}
		var resp transport.Response
		reply.Encode(&resp)
	})
	if allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}
