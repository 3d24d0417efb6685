package loadlease

import (
	"context"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A recall can overtake the reply that grants its lease:
//
//  1. The owner grants the lease to member A. The reply is delayed.
//  2. Member B asks the owner, which recalls the key. A knows of no lease yet.
//  3. A gets the reply, and loads the key.
//
// If A declined in step 2, the owner would load the key too. So A loads it for the recall, and its
// caller in step 3 shares that load. A also notes the time of the recall, so that the late reply
// gives it no lease.

// recall is the part of a call of Recall that goes to one lessee.
type recall struct {
	lessee  *peers.Peer
	keys    []string
	indices []int // of keys, among those of the call
}

// Recall implements origin.Config.Recall. ctx is that of the owner's load.
func (g *Group) Recall(ctx context.Context, keys []string) []origin.Recalled {
	recalls := g.sortByLessee(keys)
	if len(recalls) == 0 {
		return nil
	}
	run := keystate.RunOf(ctx)
	run.NoteMayGet()
	run.SetRemote(remoteKeys(recalls))
	results := make([]origin.Recalled, len(keys))
	task.Each(len(recalls), func(n int) {
		r := &recalls[n]
		answers, err := g.ask(ctx, r)
		if err != nil { // it may still load the keys, so its grants stay
			return
		}
		g.share(r.keys)
		for i, answer := range answers {
			results[r.indices[i]] = answer
		}
	})
	return results
}

func (g *Group) sortByLessee(keys []string) (all []recall) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.granted) == 0 {
		return nil
	}
	now := g.now()
	for i, key := range keys {
		record := g.granted[g.Loads.Space.Hash(key)]
		if now >= record.until {
			continue
		}
		lessee := g.find(record.lessee)
		if lessee == nil {
			continue
		}
		n := slices.IndexFunc(all, func(r recall) bool { return r.lessee == lessee && len(r.keys) < message.MaxLoadKeys })
		if n < 0 {
			n = len(all)
			all = append(all, recall{lessee: lessee})
		}
		all[n].keys = append(all[n].keys, key)
		all[n].indices = append(all[n].indices, i)
	}
	return all
}

func remoteKeys(recalls []recall) (keys []string) {
	for _, r := range recalls {
		if !r.lessee.IsSelf() {
			keys = append(keys, r.keys...)
		}
	}
	return keys
}

// ask returns a lessee's answer for each key, or none.
func (g *Group) ask(ctx context.Context, r *recall) (answers []origin.Recalled, err error) {
	run := keystate.RunOf(ctx)
	if r.lessee.IsSelf() {
		run.BeginWait()
		defer run.EndWait()
		return g.answer(keystate.WithHint(ctx, run.Hint()), r.keys), ctx.Err()
	}
	m := &message.Load{Group: g.Loads.Name, Keys: r.keys, Many: true, Hint: run.Hint(), IsRecall: true}
	reply, err := g.Delegate.Send(ctx, r.lessee, m)
	for _, item := range reply.Items {
		answers = append(answers, g.resultOf(&item))
	}
	return answers, err
}

// share notes that the leases of some keys have ended. The owner's load may have been superseded,
// and then stores nothing. So the next one must still ask the lessee.
func (g *Group) share(keys []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	until := g.now() + keystate.Instant(sharedFor)
	for _, key := range keys {
		hash := g.Loads.Space.Hash(key)
		if record, ok := g.granted[hash]; ok && !record.isShared {
			g.granted[hash] = grant{lessee: record.lessee, isShared: true, until: until}
		}
	}
}

// NoteStored must be called when a load of the group has stored its value.
func (g *Group) NoteStored(hash uint64) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if record := g.granted[hash]; record.isShared {
		record.lessee = 0
		g.granted[hash] = record
	}
}

func (g *Group) resultOf(item *message.LoadItem) origin.Recalled {
	r := origin.Recalled{
		Value: origin.Value{Data: item.Data, TTL: item.TTL}, Mark: expiry.Mark(item.Mark), Private: item.Private,
		IsAnswered: !item.Unsure, IsNew: item.IsNew,
	}
	if item.Failed {
		r.Err = g.Delegate.Decode(item.Text, item.Causes)
	}
	return r
}

// ServeRecall answers another member's recall.
func (g *Group) ServeRecall(ctx context.Context, m *message.Load) (reply message.LoadReply) {
	if g == nil {
		return reply
	}
	ctx = keystate.Nested(ctx) // the owner's load waits, and so may a load on this member
	for _, r := range g.answer(keystate.WithHint(ctx, m.Hint), m.Keys) {
		item := message.LoadItem{
			Data: r.Data, TTL: r.TTL, Mark: uint64(r.Mark), Private: r.Private, Unsure: !r.IsAnswered, IsNew: r.IsNew,
		}
		if r.Err != nil {
			item.Failed = true
			item.Text, item.Causes = g.Delegate.Encode(r.Err)
		}
		reply.Items = append(reply.Items, item)
	}
	return reply
}

// answer ends this member's leases of some keys, and returns their values.
func (g *Group) answer(ctx context.Context, keys []string) []origin.Recalled {
	for _, key := range keys {
		g.changeLease(key, func(l *lease) { l.recalled = g.now() })
	}
	return g.Lessee.Recall(ctx, keys, g.isFit())
}
