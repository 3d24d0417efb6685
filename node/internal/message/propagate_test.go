package message_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

func TestAckHasTheCodeOfItsError(t *testing.T) {
	missed := &message.UnreachableError{Members: []string{"c", "d"}, Err: errWhy}
	for err, want := range map[error]transport.Response{
		nil:                   {},
		missed:                {Code: transport.Unreachable, Text: "could not reach c, d: why"},
		message.ErrLeft:       {Code: transport.Unavailable, Text: "this member has left the cluster"},
		message.ErrSuperseded: {Code: transport.Superseded, Text: "the same or a newer version of the key already exists"},
		context.Canceled:      {Code: transport.Timeout, Text: "context canceled"},
	} {
		want.Version = 7
		wantEqual(t, err, message.Ack{Version: 7, Err: err}.Encode(), want)
	}
}

func TestPropagationHasAnAckForEachCode(t *testing.T) {
	special := map[transport.Code]message.Ack{
		transport.OK:           {Version: 7},
		transport.Unreachable:  {Version: 7, Err: &message.UnreachableError{Err: errWhy}},
		transport.Superseded:   {Err: &message.Refusal{Code: transport.Superseded, Text: "why"}},
		transport.TooLarge:     {Err: &message.Refusal{Code: transport.TooLarge, Text: "why"}},
		transport.UnknownGroup: {Err: message.ErrNoGroup},
		transport.Conflict:     {Err: message.ErrUnproven},
		transport.Unavailable:  {Err: message.ErrLeft},
	}
	overBoth(t, func(t *testing.T, m *member) {
		for _, action := range []message.Action{message.StoreKey, message.RemoveKey, message.RemovePrefix} {
			for _, code := range transport.Codes() {
				want, ok := special[code]
				if !ok {
					want.Err = &message.UnreachableError{Members: []string{"b"}, Err: fmt.Errorf("%s: why", code)}
				}
				m.replyWith(transport.Response{Code: code, Text: "why", Version: 7})
				write := message.Propagation{Action: action, Key: "k", Entry: message.Entry{Version: 3}}
				got, err := write.Send(t.Context(), m.peer, "g")
				wantEqual(t, code, err, nil)
				wantEqual(t, code, got, want)
			}
		}
	})
}

func TestPropagationNeedNotReachAMemberWithoutTheGroup(t *testing.T) {
	if !errors.Is(message.ErrNoGroup, message.ErrLeft) {
		t.Error("ErrNoGroup does not wrap ErrLeft")
	}
}

func TestHoldSucceedsAtAMemberWithoutTheGroup(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		for _, code := range transport.Codes() {
			m.failWith(code)
			holds := message.Hold{ID: 1}.Send(t.Context(), m.peer, "g")
			wantEqual(t, code, holds, code == transport.OK || code == transport.UnknownGroup)
		}
		m.replyWith(transport.Response{})
		wantEqual(t, "without a reply", message.Hold{ID: 1}.Send(canceled(t), m.peer, "g"), false)
	})
}

func TestHandoffReturnsTheCodeOfItsReply(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		for _, code := range transport.Codes() {
			m.failWith(code)
			handoff := message.Handoff{Key: "k", Entry: entry}
			got, err := handoff.Send(t.Context(), m.peer, "g")
			wantEqual(t, code, err, nil)
			wantEqual(t, code, got, code)
		}
	})
}

func TestHandoffBatchHasNoCodesIfItIsRefused(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		m.replyWith(transport.Response{Value: []byte{0, 4}})
		codes, err := message.SendHandoffBatch(t.Context(), m.peer, "g", 1, data, 0)
		wantEqual(t, "error", err, nil)
		wantEqual(t, "codes", codes, []byte{0, 4})

		m.replyWith(transport.Response{Code: transport.Unsupported, Value: []byte{0, 4}})
		codes, err = message.SendHandoffBatch(t.Context(), m.peer, "g", 1, data, 0)
		wantEqual(t, "error after a refusal", err, errors.New("unsupported: "))
		wantEqual(t, "codes after a refusal", codes, []byte(nil))
	})
}
