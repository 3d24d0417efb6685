package relay

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// A relayed request is the request itself, with an envelope in place of its group. It keeps its
// operation, because package transport chooses connections and memory budgets by that.
//
// The relay decodes the request and sends it on with its own secret, so each hop is authenticated
// like any other request between members. It drops fields that it does not know.
const (
	probeGroup     = "\x00relay"
	envelopePrefix = probeGroup + separator
	separator      = "\x00" // a member's name has no control characters
)

// envelope has the fields of a relayed request that the relay needs, and that are not sent
// otherwise.
type envelope struct {
	Target
	once, rare bool
	encrypted  bool // the sender requires encryption, so the second hop does too
	group      string
}

// The letters in an envelope's field of options. A relay ignores those that it does not know.
const (
	optionOnce      = "o"
	optionRare      = "r"
	optionEncrypted = "e"
)

func (e envelope) encode() string {
	options := ""
	if e.once {
		options += optionOnce
	}
	if e.rare {
		options += optionRare
	}
	if e.encrypted {
		options += optionEncrypted
	}
	return envelopePrefix + e.Name + separator + strconv.FormatUint(e.Process, 10) + separator + options + separator + e.group
}

func decodeEnvelope(group string) (e envelope, ok bool) {
	rest, ok := strings.CutPrefix(group, envelopePrefix)
	if !ok {
		return e, false
	}
	fields := strings.SplitN(rest, separator, 4)
	if len(fields) != 4 {
		return e, false
	}
	process, err := strconv.ParseUint(fields[1], 10, 64)
	return envelope{
		Target: Target{Name: fields[0], Process: process}, group: fields[3],
		once: strings.Contains(fields[2], optionOnce), rare: strings.Contains(fields[2], optionRare),
		encrypted: strings.Contains(fields[2], optionEncrypted),
	}, err == nil
}

// IsReserved reports whether requests for a group must go to Router.Serve.
func IsReserved(group string) bool {
	return group == probeGroup || strings.HasPrefix(group, envelopePrefix)
}

// GroupIn returns the group that a relayed request is for. It returns false for other requests.
func GroupIn(group string) (inner string, ok bool) {
	e, ok := decodeEnvelope(group)
	return e.group, ok
}

// The text of a relay's reply begins with one of these marks, unless the code is OK. A reply
// without a mark is a refusal by the relay's server, and must not pass for the target's answer.
const (
	markTarget  = "target:"  // the rest is the target's reply
	markNotSent = "unsent:"  // the target cannot have got the request
	markTimeout = "timeout:" // the request's deadline has passed
	markFailed  = "failed:"  // the target may have got the request
)

// Serve answers a member's request for a reserved group. The caller must have authenticated it.
// Serve forwards only to members, and only directly, so a request is relayed at most once.
func (r *Router) Serve(ctx context.Context, request *transport.Request) transport.Response {
	if request.Group == probeGroup {
		return transport.Response{}
	}
	e, ok := decodeEnvelope(request.Group)
	if !ok || strings.HasPrefix(e.group, envelopePrefix) {
		return failure(markNotSent, "malformed relay request")
	}
	l := r.Find(e.Name)
	if l == nil || l.target != e.Target {
		return failure(markNotSent, "the relaying member does not know the target member")
	}
	inner := *request
	inner.Group = e.group
	inner.Once = e.once
	inner.Rare = e.rare
	inner.EncryptedOnly = e.encrypted
	inner.MaxReply = transport.MaxValueBytes // the sender checks its own limit
	inner.At = time.Time{}
	resp, err := l.direct.Do(ctx, inner)
	switch {
	case errors.Is(err, transport.ErrNotSent):
		return failure(markNotSent, err.Error())
	case errors.Is(err, context.DeadlineExceeded):
		return failure(markTimeout, err.Error())
	case err != nil:
		return failure(markFailed, err.Error())
	case resp.Code != transport.OK:
		resp.Text = markTarget + resp.Text
	}
	resp.Hit = false // the value is not in this member's store, so its memory must be counted
	return resp
}

func failure(mark, text string) transport.Response {
	return transport.Response{Code: transport.Unavailable, Text: mark + text}
}

// unwrapReply turns a relay's reply into that of the target, or returns why there is none.
func unwrapReply(resp *transport.Response) error {
	if resp.Code == transport.OK {
		return nil
	}
	name, text, _ := strings.Cut(resp.Text, ":")
	switch name + ":" {
	case markTarget:
		resp.Text = text
		return nil
	case markNotSent:
		return fmt.Errorf("%w: %s", transport.ErrNotSent, text)
	case markTimeout:
		return context.DeadlineExceeded
	case markFailed:
		return errors.New(text)
	}
	if resp.Code == transport.UnknownGroup || resp.Code == transport.TooLarge || resp.Code == transport.Unauthorized {
		return fmt.Errorf("%w: the relaying member returned %v: %s", transport.ErrNotSent, resp.Code, resp.Text)
	}
	return fmt.Errorf("the relaying member returned %v: %s", resp.Code, resp.Text)
}
