package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// In a replicated group without an origin, a Get fails if its key may exist but cannot be read:
// see load/unknown.go. A member replies with transport.Unreachable then. Members of earlier
// releases ask the next holder after such a reply, as after any that is not final.

// checkMiss returns the error for the callers of a Get that has begun at since, and whose load or
// fetch has ended with a and err.
func checkMiss(ctx context.Context, g *Group, since time.Time, key string, a *keystate.Answer, err error) error {
	if err == nil && a.Absent && g.cfg.Load == nil {
		err = g.loader.CheckMiss(cmp.Or(ctx, context.Background()), since, key, a)
	}
	return unknownError(g, err)
}

// unknownError converts the error of a load or fetch for the callers of Get.
func unknownError(g *Group, err error) error {
	if err == nil || g.cfg.Load != nil {
		return err
	}
	if missed, ok := errors.AsType[*message.UnreachableError](err); ok {
		return &UnreachableError{Members: missed.Members, Err: fmt.Errorf("cannot determine whether the key exists: %w", missed.Err)}
	}
	_, ofOrigin := errors.AsType[*OriginError](err)
	if ofOrigin && errors.Is(err, context.DeadlineExceeded) && g.loader.ReportsUnknown() {
		return &UnreachableError{Err: errHoldersLate}
	}
	return err
}

var errHoldersLate = fmt.Errorf("cannot determine whether the key exists: its replicas did not respond within the load timeout: %w",
	context.DeadlineExceeded)

// isUnknown reports whether a Get has failed because the cluster cannot tell whether its key
// exists. Such a Get is neither a hit nor a miss.
func isUnknown(err error) bool {
	if err == nil {
		return false
	}
	_, unreachable := errors.AsType[*UnreachableError](err)
	return unreachable
}

// doubts are the reasons of a fetch not to believe a later reply that the key is absent.
type doubts struct {
	replied error         // of the first holder that could not tell whether the key exists
	silent  []*peers.Peer // the holders that have not replied
}

// note takes a holder's reply into account.
func (d *doubts) note(holder *peers.Peer, reply *message.GetReply) {
	switch {
	case reply.Status == message.StatusNoReply && !holder.HasLeft():
		d.silent = append(d.silent, holder)
	case d.replied == nil && reply.Declined != nil && reply.Declined.Code == transport.Unreachable:
		d.replied = errorOf(reply.Declined.Failure)
	}
}

// rejectMiss turns the miss of a fetch into an error if it has doubts. Silent holders may have left
// the ring while it has waited for them, but it is their reply that it lacks.
func (f *fetch) rejectMiss() {
	if f.Err != nil || !f.Absent {
		return
	}
	err := f.doubts.replied
	if err == nil && len(f.doubts.silent) > 0 && f.group.loader.ReportsUnknown() {
		err = f.errorIfAllAreSilent()
	}
	if err != nil {
		f.Outcome = keystate.Outcome{Answer: keystate.Answer{From: keystate.FromPeerLoad}, Err: err}
	}
}

func (f *fetch) errorIfAllAreSilent() error {
	var names []string
	for _, holder := range f.view.Holders(f.Hash, f.group.cfg.Replicas) {
		if !slices.Contains(f.doubts.silent, holder) {
			return nil
		}
		names = append(names, holder.Name)
	}
	slices.Sort(names)
	return &message.UnreachableError{Members: names, Err: errors.New("neither the key's owner nor any of its replicas responded")}
}
