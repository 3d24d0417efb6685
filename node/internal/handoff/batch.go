package handoff

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/handoff/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	// maxBatchBytes bounds a batch. So does the group's limit for values, which the receiver
	// applies to the whole request.
	maxBatchBytes = 256 << 10

	// entryBytes is more than an entry takes in a batch besides its key and its value.
	entryBytes = 64 + expiry.MaxLifeBytes
)

// sendMany is send for many entries. It returns a result for each.
func (g *Group) sendMany(ctx context.Context, p *peers.Peer, all []held) []sendResult {
	results := make([]sendResult, len(all))
	var batch pb.Batch
	var batched, single []int
	for i, h := range all {
		r, result := g.handoffOf(p, h)
		switch {
		case r == nil:
			results[i] = result
		case r.Stale:
			single = append(single, i)
		default:
			batched = append(batched, i)
			batch.Entries = append(batch.Entries, &pb.Entry{
				Key: []byte(r.Key), Value: r.Data, Version: r.Version, TtlNs: int64(r.TTL),
				Flags: r.Flags, Touched: r.Touched, Life: []byte(r.Life),
			})
		}
	}
	codes, err := g.sendBatch(ctx, p, &batch)
	for n, i := range batched {
		switch {
		case err != nil:
			results[i] = postponed
		case codes == nil:
			single = append(single, i)
		default:
			results[i] = g.resultOf(ctx, p, all[i], transport.Code(codes[n]))
		}
	}
	task.Each(len(single), func(n int) { results[single[n]] = g.send(ctx, p, all[single[n]]) })
	return results
}

// sendBatch returns a code for each entry, or nil if each needs a request of its own.
func (g *Group) sendBatch(ctx context.Context, p *peers.Peer, batch *pb.Batch) (codes []byte, err error) {
	if len(batch.Entries) < 2 {
		return nil, nil
	}
	data, _ := proto.Marshal(batch) // cannot fail: a Batch has no strings
	codes, err = message.SendHandoffBatch(ctx, p, g.Name, data)
	if len(codes) != len(batch.Entries) {
		return nil, err
	}
	return codes, nil
}

// ServeBatch calls serve for each entry of a batch, and returns the reply.
func ServeBatch(payload []byte, serve func(*message.Handoff) transport.Code) transport.Response {
	var batch pb.Batch
	if err := proto.Unmarshal(payload, &batch); err != nil {
		return transport.Response{Code: transport.BadRequest, Text: "malformed handoff batch: " + err.Error()}
	}
	arrived, codes := time.Now(), make([]byte, len(batch.Entries))
	for i, e := range batch.Entries {
		if e.Version == 0 || e.TtlNs < 0 { // without a version, the entry would count as a new write
			codes[i] = byte(transport.BadRequest)
			continue
		}
		sent := expiry.Sent{TTL: time.Duration(e.TtlNs), Life: string(e.Life), Flags: e.Flags, Touched: e.Touched}
		if waited := time.Since(arrived); waited >= time.Millisecond {
			sent = sent.Aged(waited)
		}
		entry := message.Entry{Data: e.Value, Version: e.Version, Sent: sent}
		codes[i] = byte(serve(&message.Handoff{Key: string(e.Key), Entry: entry}))
	}
	return transport.Response{Value: codes}
}
