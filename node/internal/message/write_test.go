package message_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

var errWhy = errors.New("why")

func TestWriteOperationsKeepTheirNumbers(t *testing.T) {
	got := []message.Op{
		message.Put, message.Add, message.Replace, message.Append, message.Prepend,
		message.Increment, message.Decrement, message.Touch, message.Delete, message.Set, message.Remove,
	}
	wantEqual(t, "numbers", got, []message.Op{1, 2, 3, 4, 5, 6, 7, 8, 9, 16, 17})
}

func TestWriteRepliesSurviveTheWire(t *testing.T) {
	missed := &message.UnreachableError{Members: []string{"c", "d"}, Err: errWhy}
	cases := []struct {
		name  string
		op    message.Op
		reply message.WriteReply
		wire  transport.Response
	}{{
		name: "applied", op: message.Append,
		reply: message.WriteReply{Result: message.Result{Item: item}, Clock: 7, Receipt: 8},
		wire:  transport.Response{Value: data, Flags: 1, Touched: 2, TTL: time.Minute, Version: 3, Clock: 7, Loan: 8},
	}, {
		name: "applied, and the writer has the data", op: message.Set,
		reply: message.WriteReply{Result: message.Result{Item: message.Item{Data: data, Version: 3}}, Clock: 7},
		wire:  transport.Response{Version: 3, Clock: 7},
	}, {
		name: "has missed members", op: message.Put,
		reply: message.WriteReply{Result: message.Result{Item: message.Item{Data: data, Version: 3}, Err: missed}, Clock: 7},
		wire:  transport.Response{Code: transport.Unreachable, Text: "why\nc\nd", Version: 3, Clock: 7},
	}, {
		name: "unknown outcome", op: message.Set,
		reply: message.WriteReply{Result: message.Result{Err: &message.UnreachableError{Members: []string{}, Err: errWhy}}, Clock: 7},
		wire:  transport.Response{Code: transport.Unreachable, Text: "why", Clock: 7},
	}, {
		name: "refused", op: message.Add,
		reply: message.WriteReply{Result: message.Result{Err: &message.Refusal{Code: transport.Exists, Text: "why"}}, Clock: 7},
		wire:  transport.Response{Code: transport.Exists, Text: "why", Clock: 7},
	}}
	overBoth(t, func(t *testing.T, m *member) {
		var got message.WriteReply // reused, as for a repeated request
		for _, c := range cases {
			sent := c.reply
			sent.Result = sent.ForReply(c.op)
			wantEqual(t, c.name+", encoded", sent.Encode(), c.wire)

			m.replyWith(c.wire)
			write := message.Write{Change: message.Change{Op: c.op, Data: data}, Key: "k"}
			if err := write.Send(t.Context(), m.peer, "g", &got); err != nil {
				t.Fatal(err)
			}
			wantEqual(t, c.name+", decoded", got, c.reply)
		}
	})
}

func TestWriteReplyDoesNotParseCauseAsMembers(t *testing.T) {
	result := message.Result{Err: &message.UnreachableError{Members: []string{"c"}, Err: errors.Join(errWhy, errWhy)}}
	wantEqual(t, "reply", result.Encode(), transport.Response{Code: transport.Unreachable, Text: "why why\nc"})
}

func TestWriteReplyMapsOtherErrorsToUnknownOutcome(t *testing.T) {
	result := message.Result{Err: errWhy}
	wantEqual(t, "reply", result.Encode(), transport.Response{Code: transport.Unreachable, Text: "why"})
}

func TestWriteHasAnErrorForEachCodeOfItsOwner(t *testing.T) {
	m := newMember(t, false)
	for _, code := range errorCodes() {
		m.replyWith(transport.Response{Code: code, Text: "why", Clock: 7})
		var reply message.WriteReply
		if err := new(message.Write).Send(t.Context(), m.peer, "g", &reply); err != nil {
			t.Fatal(err)
		}
		if code == transport.Unreachable || code == transport.Internal {
			wantEqual(t, code, message.IsUnreachable(reply.Err), true)
			continue
		}
		refusal := &message.Refusal{Code: code, Text: "why"}
		wantEqual(t, code, reply.Err, refusal)
		isTemporary := code == transport.Unavailable || code == transport.Superseded || code == transport.Timeout
		wantEqual(t, code, refusal.IsTemporary(), isTemporary)
	}
}

func TestWriteHasAnErrorForEachCodeWithoutAClock(t *testing.T) {
	special := map[transport.Code]error{
		transport.BadRequest: &message.Refusal{Code: transport.Unavailable, Text: "why"},
		transport.Overloaded: &message.Refusal{Code: transport.Unavailable, Text: "why"},
		transport.TooLarge:   &message.Refusal{Code: transport.TooLarge, Text: "why"},
		transport.Internal:   &message.UnreachableError{Members: []string{"b"}, Err: errWhy},
	}
	overBoth(t, func(t *testing.T, m *member) {
		for _, code := range transport.Codes() {
			want := message.WriteReply{Result: message.Result{Err: special[code]}}
			if want.Err == nil {
				want.Err = &message.Refusal{Code: transport.Superseded, Text: "b: why"}
			}
			m.failWith(code)
			var reply message.WriteReply
			wantEqual(t, code, new(message.Write).Send(t.Context(), m.peer, "g", &reply), nil)
			wantEqual(t, code, reply, want)

			reply, err := message.AskClock(t.Context(), m.peer, "g")
			wantEqual(t, code, err, nil)
			wantEqual(t, code, reply, want)
		}
	})
}

// Package transport says so only for a request that it may not repeat.
func TestWriteSaysThatItWasNotSent(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		err := new(message.Write).Send(canceled(t), m.peer, "g", new(message.WriteReply))
		if !errors.Is(err, transport.ErrNotSent) {
			t.Errorf("got %v", err)
		}
	})
}

// owner is a Link that applies each Write at once.
type owner struct {
	message.Link
	request transport.Request // the last one
}

func (o *owner) DoInto(_ context.Context, r *transport.Request, resp *transport.Response) error {
	o.request = *r
	var m message.Write
	message.ReadWrite(r, &m)
	result := message.Result{Item: message.Item{Data: m.Data, Version: 3}}
	reply := message.WriteReply{Result: result.ForReply(m.Op), Clock: 7}
	*resp = reply.Encode()
	return nil
}

func TestWriteSetsTheFieldsThatAreNotSent(t *testing.T) {
	var to owner
	write := message.Write{At: time.Now()}
	wantEqual(t, "error", write.Send(t.Context(), &to, "g", new(message.WriteReply)), nil)
	to.request.Change = nil
	wantEqual(t, "request", to.request, transport.Request{
		Op: transport.Order, Group: "g", Peer: true, Once: true, MaxReply: transport.MaxValueBytes, At: write.At,
	})
}

func TestWriteAllocatesNothing(t *testing.T) {
	if testenv.Race {
		t.Skip("the race detector makes a sync.Pool drop what it gets")
	}
	ctx, to := t.Context(), new(owner)
	allocs := testing.AllocsPerRun(100, func() {
		write := message.Write{Change: message.Change{Op: message.Set, Data: data}, Key: "k", ID: message.NewID()}
		var reply message.WriteReply
		if err := write.Send(ctx, to, "g", &reply); err != nil || reply.Version != 3 {
			t.Fatalf("version %d, error %v", reply.Version, err)
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}
