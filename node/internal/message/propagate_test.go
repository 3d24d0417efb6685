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
	for err, want := range map[error]transport.Response{
		nil:                   {},
		message.ErrNoGroup:    {Code: transport.Unavailable, Text: "this member does not have the group"},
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
		transport.Superseded:   {Err: &message.Refusal{Code: transport.Superseded, Text: "why"}},
		transport.TooLarge:     {Err: &message.Refusal{Code: transport.TooLarge, Text: "why"}},
		transport.BadRequest:   {Err: &message.Refusal{Code: transport.BadRequest, Text: "why"}},
		transport.NotCached:    {Err: &message.Refusal{Code: transport.NotCached, Text: "why"}},
		transport.UnknownGroup: {Err: message.ErrNoGroup},
		transport.Conflict:     {Err: message.ErrUnproven},
	}
	overBoth(t, func(t *testing.T, m *member) {
		for _, action := range []message.Action{message.StoreKey, message.RemoveKey, message.RemovePrefix} {
			for _, code := range transport.Codes() {
				want, ok := special[code]
				var wantErr error // the sender retries
				if !ok {
					wantErr = fmt.Errorf("%s: why", code)
				}
				m.replyWith(transport.Response{Code: code, Text: "why", Version: 7})
				write := message.Propagation{Action: action, Key: "k", Entry: message.Entry{Version: 3}}
				got, err := write.Send(t.Context(), m.peer, "g")
				wantEqual(t, code, err, wantErr)
				wantEqual(t, code, got, want)
			}
		}
	})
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
		codes, err := message.Entries{View: 1, Data: data}.HandOff(t.Context(), m.peer, "g")
		wantEqual(t, "error", err, nil)
		wantEqual(t, "codes", codes, []byte{0, 4})

		m.replyWith(transport.Response{Code: transport.Unsupported, Value: []byte{0, 4}})
		codes, err = message.Entries{View: 1, Data: data}.HandOff(t.Context(), m.peer, "g")
		wantEqual(t, "error after a refusal", err, errors.New("unsupported: "))
		wantEqual(t, "codes after a refusal", codes, []byte(nil))
	})
}
