package message_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

func batchOf(records ...message.Propagation) (batch []byte) {
	for _, m := range records {
		batch = m.AppendTo(batch)
	}
	return batch
}

func serveBatch(batch []byte) (served []message.Propagation, resp transport.Response) {
	r := &transport.Request{View: 9, Change: &transport.Change{Data: batch, Expires: 24}}
	resp = message.ServeBatch(r, func(m *message.Propagation) transport.Code {
		served = append(served, *m)
		return transport.Superseded
	})
	return served, resp
}

func TestEachEntryOfABatchHasItsOwnCode(t *testing.T) {
	valid := message.Propagation{Action: message.StoreKey, View: 9, Key: "k", Entry: entry, Check: message.Check{Expires: 24}}
	unversioned, expired, purge := valid, valid, valid
	unversioned.Version = 0
	expired.TTL = -1
	purge.Action = message.Purge
	batch := batchOf(unversioned, expired, purge, valid)

	served, resp := serveBatch(batch)
	refused := byte(transport.BadRequest)
	wantEqual(t, "codes", resp.Value, []byte{refused, refused, refused, byte(transport.Superseded)})
	wantEqual(t, "served", served, []message.Propagation{valid})

	served, resp = serveBatch(batch[:len(batch)-1])
	wantEqual(t, "code of a truncated batch", resp.Code, transport.BadRequest)
	wantEqual(t, "entries of a truncated batch", len(served), 0)
}

func TestBatchCarriesEachFieldOfAWrite(t *testing.T) {
	want := message.Write{
		Key: "k", Borrow: message.Borrow{From: 1, Asked: 2, Wants: 3},
		Change: message.Change{Op: message.Increment, Create: true, Flags: 4, TTL: time.Hour, CAS: 5, Delta: 6, Initial: 7, Data: data},
	}
	batch := message.Write{Borrow: message.Borrow{From: 1}}
	batch.Data = want.AppendTo(want.AppendTo(nil))
	batch.Data = batch.Data[:len(batch.Data)-1]
	var got []message.Write
	batch.EachWrite(func(w *message.Write) { got = append(got, *w) })
	wantEqual(t, "the complete writes", got, []message.Write{want})
}

func TestWriteWithoutAReplyInItsBatchHasAnUnknownOutcome(t *testing.T) {
	want := message.WriteReply{Result: message.Result{Item: message.Item{Data: data, Version: 3}}, Receipt: 5}
	var batch message.WriteReply
	batch.Data, batch.Version = want.AppendTo(nil), 3
	c := &message.Change{Op: message.Increment}
	wantEqual(t, "the first reply", batch.CutReply(c), want)
	wantEqual(t, "the second is unknown", message.IsUnreachable(batch.CutReply(c).Err), true)
}

func FuzzBatch(f *testing.F) {
	f.Add(batchOf(message.Propagation{Action: message.StoreKey, Key: "k", Entry: entry}))
	f.Add(new(message.Write).AppendTo(nil))
	f.Fuzz(func(t *testing.T, batch []byte) {
		served, _ := serveBatch(batch)
		again, _ := serveBatch(batchOf(served...))
		wantEqual(t, "entries", again, served)

		writes := message.Write{Change: message.Change{Data: batch}}
		writes.EachWrite(func(*message.Write) {})
		replies := message.WriteReply{Result: message.Result{Item: message.Item{Data: batch}}}
		for len(replies.Data) > 0 {
			replies.CutReply(new(message.Change))
		}
	})
}
