package order_test

import (
	"context"
	"io"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/transport"
)

// writeAll applies changes of one key through the member, with one call.
func (m *member) writeAll(ctx context.Context, changes ...message.Change) (all []*order.One) {
	for _, c := range changes {
		all = append(all, &order.One{Key: key, Change: c})
	}
	m.WriteAll(ctx, all, time.Now(), patience)
	return all
}

func TestBatchAppliesOnceDespiteLostRequestOrReply(t *testing.T) {
	for _, delivered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			writer, owner := pair(t)
			writer.link = losing(delivered, io.EOF, func() {})
			for i, one := range writer.writeAll(t.Context(), increment(), increment(), increment()) {
				if one.Result.Err != nil || string(one.Result.Data) != strconv.Itoa(i+1) {
					t.Errorf("increment %d returns %+v", i+1, one.Result)
				}
			}
			owner.holds(t, "3")
		})
	}
}

func TestBatchHasAResultForEachWrite(t *testing.T) {
	writer, owner := pair(t)
	put := message.Change{Op: message.Put, Data: []byte("v"), Flags: 7, TTL: time.Hour}
	all := writer.writeAll(t.Context(), put, message.Change{Op: message.Add}, increment())
	if r := all[0].Result; r.Err != nil || string(r.Data) != "v" || r.Flags != 7 || r.TTL != time.Hour || r.Version == 0 {
		t.Errorf("the Put returns %+v", r)
	}
	for i, want := range []transport.Code{transport.Exists, transport.NotNumber} {
		if got := all[i+1].Result.Encode(); got.Code != want {
			t.Errorf("got %v, want %v", got.Code, want)
		}
	}
	owner.holds(t, "v")
}

func TestBatchThatArrivesAfterItsDeadlineIsNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		var late func() transport.Response
		writer.link = func(ctx context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
			late = deliver
			<-ctx.Done()
			return transport.Response{}, ctx.Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		for _, one := range writer.writeAll(ctx, set("given"), set("up")) {
			if !isUnknown(one.Result.Item, one.Result.Err) {
				t.Errorf("got %+v", one.Result)
			}
		}
		owner.must(t, set("later"))
		late()
		owner.holds(t, "later")
	})
}

func TestBatchFollowsKeysThatHaveMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		next := newMember(t, "next")
		owner.refuse = &message.Refusal{Code: message.NotOwner}
		writer.link = func(_ context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
			writer.set(func() { writer.owner, writer.link = next, direct })
			return deliver(), nil
		}
		writer.writeAll(t.Context(), increment(), increment())
		owner.holds(t, "")
		next.holds(t, "2")
	})
}

// Each write keeps the key's turn while it asks other members for the old item.
func TestBatchesThatWaitForEachOtherEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		owner.must(t, message.Change{Op: message.Put, Data: []byte("0"), Flags: unsure})
		var all sync.WaitGroup
		for _, m := range []*member{writer, owner} {
			all.Go(func() { m.writeAll(t.Context(), increment(), increment()) })
		}
		all.Wait()
		owner.holds(t, "4")
	})
}
