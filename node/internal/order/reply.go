package order

import (
	"errors"
	"strings"

	"github.com/p2pcache/p2pcache/transport"
)

// The reply to an Order has the item, if the write was made. Its code is Unreachable if not all
// members were told, or if the outcome is not known. Then its text is the cause, followed by the
// name of each such member on a line of its own.

// Reply returns the reply to a change that has ended with an item and an error.
func Reply(c *transport.Change, item Item, err error) transport.Response {
	resp := transport.Response{Value: item.Data, Flags: item.Flags, TTL: item.TTL, Version: item.Version, Touched: item.Touched}
	if Op(c.Op).replacesData() {
		resp.Value = nil // the sender has them
	}
	missed, isMissed := errors.AsType[*UnreachableError](err)
	refused, isRefused := errors.AsType[*Refusal](err)
	switch {
	case err == nil:
	case isMissed:
		cause := strings.ReplaceAll(missed.Err.Error(), "\n", " ")
		resp.Code, resp.Text = transport.Unreachable, strings.Join(append([]string{cause}, missed.Members...), "\n")
	case isRefused:
		resp.Code, resp.Text = refused.Code, refused.Text
	default:
		resp.Code, resp.Text = transport.Unreachable, err.Error()
	}
	return resp
}

// Outcome returns the item and the error that the reply to a change stands for.
func Outcome(c *transport.Change, resp *transport.Response) (Item, error) {
	item := Item{Data: resp.Value, Flags: resp.Flags, TTL: resp.TTL, Version: resp.Version, Touched: resp.Touched}
	if Op(c.Op).replacesData() && item.Version != 0 {
		item.Data = c.Data
	}
	switch resp.Code {
	case transport.OK:
		return item, nil
	case transport.Unreachable:
		lines := strings.Split(resp.Text, "\n")
		return item, &UnreachableError{Members: lines[1:], Err: errors.New(lines[0])}
	case transport.Internal:
		return Item{}, &UnreachableError{Err: errors.New(resp.Text)}
	}
	return Item{}, &Refusal{resp.Code, resp.Text}
}
