package message_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

func TestServicesReserveOnlyTheirOwnNames(t *testing.T) {
	for _, group := range []string{"\x00member", transport.ViewGroup, "\x00snapshot", "\x00lend", "\x00load", "\x00mail"} {
		wantEqual(t, group, message.IsService(group), true)
		wantEqual(t, group[1:], message.IsService(group[1:]), false)
		wantEqual(t, group+"s", message.IsService(group+"s"), false)
	}
	wantEqual(t, "no name", message.IsService(""), false)
}

func TestServiceRepliesKeepTheirFields(t *testing.T) {
	answer := message.Answer{Data: data, Version: 1}
	wantEqual(t, "answer", answer.Encode(), transport.Response{Value: data, Version: 1})
	answer.Err = errWhy
	wantEqual(t, "no answer", answer.Encode(), transport.Response{Code: transport.Unsupported, Text: "why"})
	wantEqual(t, "lease", message.LeaseReply(data, nil), transport.Response{Value: data})
	wantEqual(t, "no lease", message.LeaseReply(data, errWhy), transport.Response{Code: transport.BadRequest, Text: "why"})
	wantEqual(t, "identity", message.IdentityReply("b", 1), transport.Response{Value: []byte("b"), Version: 1, Hit: true})
}

func TestServicesReturnTheirAnswers(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		want := message.Answer{Data: data, Version: 1}
		m.replyWith(want.Encode())
		got, err := message.AskAboutSnapshot(t.Context(), m.peer, nil, 1)
		wantEqual(t, "snapshot", []any{got, err}, []any{data, nil})
		got, err = message.SendLease(t.Context(), m.peer, "g", nil)
		wantEqual(t, "lease", []any{got, err}, []any{data, nil})
	})
}

func TestServicesFailWithTheCodeOfTheReply(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		for _, code := range errorCodes() {
			want := fmt.Errorf("%s: why", code)
			m.failWith(code)
			_, err := message.AskAboutSnapshot(t.Context(), m.peer, nil, 1)
			wantEqual(t, "snapshot", err, want)
			_, err = message.SendLease(t.Context(), m.peer, "g", nil)
			wantEqual(t, "lease", err, want)
		}
	})
}

func TestPostLeaseMatchesSendLease(t *testing.T) {
	m := newMember(t, false)
	for _, code := range []transport.Code{transport.OK, transport.BadRequest} {
		m.failWith(code)
		_, _ = message.SendLease(t.Context(), m.peer, "g", data) // also opens the connection
		answered := make(chan bool, 1)
		if !message.PostLease(m.peer, "g", data, time.Hour, func(ok bool) { answered <- ok }) {
			t.Fatal("not posted")
		}
		wantEqual(t, code, <-answered, code == transport.OK)
		wantEqual(t, "request", m.requests()[1], m.requests()[0])
	}
}

func TestIdentifyExchangesTheVersionsOfBothMembers(t *testing.T) {
	overBoth(t, func(t *testing.T, m *member) {
		before, soon := m.clock.Now(), uint64(time.Now().Add(time.Hour).UnixNano())
		m.replyWith(message.IdentityReply("b", soon))
		wantEqual(t, "error", message.Identify(t.Context(), m.client, "b", m.clock), nil)
		r := m.requests()[0]
		wantEqual(t, "kind", message.KindOf(&r), message.KindIdentity)
		wantEqual(t, "request", r, transport.Request{
			Op: transport.Get, Group: "\x00member", Key: "b", Peer: true, CachedOnly: true, Sent: r.Sent,
		})
		wantEqual(t, "the version was sent", r.Sent >= before, true)
		wantEqual(t, "the clock has advanced", m.clock.Now() > soon, true)
	})
}

func TestIdentifyFailsAtAnotherMember(t *testing.T) {
	m := newMember(t, false)
	for want, resp := range map[string]transport.Response{
		`the address belongs to member "c"`:          message.IdentityReply("c", 1),
		"a different member answered at the address": {Code: transport.UnknownGroup},
		"unauthorized: why":                          {Code: transport.Unauthorized, Text: "why"},
	} {
		m.replyWith(resp)
		wantEqual(t, want, message.Identify(t.Context(), m.client, "b", m.clock), errors.New(want))
	}
}
