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
func (reg *Registry) Recall(ctx context.Context, keys []string) []origin.Recalled {
	if !reg.Loads.Store.Authority.Serves() { // it may be cut off from the lessees
		return nil
	}
	volunteer := keystate.RunOf(ctx).Volunteer()
	recalls, began := reg.toLessees(keys, volunteer != 0)
	if len(recalls) == 0 && volunteer == 0 && !reg.Loads.NeedsVolunteers {
		return nil
	}
	results := make([]origin.Recalled, len(keys))
	reg.askAll(ctx, recalls, began, results)
	recalls, began = reg.toVolunteer(volunteer, keys, began, results)
	reg.askAll(ctx, recalls, began, results)
	for i, r := range results {
		if !r.IsAnswered && reg.Loads.NeedsVolunteers {
			results[i] = origin.Recalled{Err: keystate.ErrNoLoader, IsAnswered: true}
		}
	}
	return results
}

// askAll sends some recalls, which began at a time, and puts the answers into results.
func (reg *Registry) askAll(ctx context.Context, recalls []recall, began keystate.Instant, results []origin.Recalled) {
	if len(recalls) == 0 {
		return
	}
	run := keystate.RunOf(ctx)
	run.NoteMayGet()
	run.SetRemote(remoteKeys(recalls))
	task.Each(len(recalls), func(n int) {
		r := &recalls[n]
		answers, err := reg.ask(ctx, r)
		if err != nil { // it may still load the keys, so its grants stay
			return
		}
		reg.share(r.keys, began)
		for i, answer := range answers {
			results[r.indices[i]] = answer
		}
	})
}

// toLessees returns the recalls of the keys that are leased. If a volunteer waits, their grants
// last until the recalls are answered, so that no later load of a key asks a second member.
func (reg *Registry) toLessees(keys []string, hasVolunteer bool) (all []recall, now keystate.Instant) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	now = reg.now()
	for i, key := range keys {
		hash := reg.Loads.Store.Space.Hash(key)
		record := reg.granted[hash]
		if now >= record.until {
			continue
		}
		lessee := reg.find(record.lessee)
		if lessee == nil {
			continue
		}
		record.used = now
		reg.granted[hash] = record
		if hasVolunteer {
			reg.grantLocked(record.lessee, hash, now)
		}
		all = addRecall(all, lessee, key, i)
	}
	return all, now
}

// toVolunteer leases the keys that have no answer to a member, and returns their recalls. It skips
// a key whose grant was used after the time asked: a later load of it may have found a function.
func (reg *Registry) toVolunteer(
	volunteer uint64, keys []string, asked keystate.Instant, results []origin.Recalled,
) (all []recall, now keystate.Instant) {
	lessee := reg.find(volunteer)
	if lessee == nil {
		return nil, 0
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	now = reg.now()
	for i, key := range keys {
		hash := reg.Loads.Store.Space.Hash(key)
		if !results[i].IsAnswered && reg.granted[hash].used <= asked && reg.Lessee.MayLease(key) {
			reg.grantLocked(volunteer, hash, now)
			all = addRecall(all, lessee, key, i)
		}
	}
	return all, now
}

func addRecall(all []recall, lessee *peers.Peer, key string, index int) []recall {
	n := slices.IndexFunc(all, func(r recall) bool { return r.lessee == lessee && len(r.keys) < message.MaxLoadKeys })
	if n < 0 {
		n = len(all)
		all = append(all, recall{lessee: lessee})
	}
	all[n].keys = append(all[n].keys, key)
	all[n].indices = append(all[n].indices, index)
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
func (reg *Registry) ask(ctx context.Context, r *recall) (answers []origin.Recalled, err error) {
	run := keystate.RunOf(ctx)
	if r.lessee.IsSelf() {
		run.BeginWait()
		defer run.EndWait()
		return reg.answer(keystate.WithHint(ctx, run.Hint()), r.keys), ctx.Err()
	}
	m := &message.Load{Group: reg.Loads.Store.Name, Keys: r.keys, Many: true, Hint: run.Hint(), IsRecall: true}
	reply, err := reg.Delegate.Send(ctx, r.lessee, m)
	for _, item := range reply.Items {
		answers = append(answers, reg.resultOf(&item))
	}
	return answers, err
}

// share notes that the leases of some keys have ended, unless they were used after the time asked.
// The owner's load may have been superseded, and then stores nothing. So the next one must still
// ask the lessee.
func (reg *Registry) share(keys []string, asked keystate.Instant) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	until := reg.now() + keystate.Instant(sharedFor)
	for _, key := range keys {
		hash := reg.Loads.Store.Space.Hash(key)
		if record := reg.granted[hash]; record.used == asked && !record.isShared {
			record.isShared, record.until = true, until
			reg.granted[hash] = record
		}
	}
}

// NoteStored must be called when a load of the group has stored its value.
func (reg *Registry) NoteStored(hash uint64) {
	if reg == nil {
		return
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if record := reg.granted[hash]; record.isShared {
		record.lessee = 0
		reg.granted[hash] = record
	}
}

func (reg *Registry) resultOf(item *message.LoadItem) origin.Recalled {
	r := origin.Recalled{
		Value: origin.Value{Data: item.Data, TTL: item.TTL}, Mark: expiry.Mark(item.Mark), Private: item.Private,
		IsAnswered: !item.Unsure, IsNew: item.IsNew,
	}
	if item.Failed {
		r.Err = reg.Delegate.Decode(item.Text, item.Causes)
	}
	return r
}

// ServeRecall answers another member's recall.
func (reg *Registry) ServeRecall(ctx context.Context, m *message.Load) (reply message.LoadReply) {
	if reg == nil {
		return reply
	}
	ctx = keystate.Nested(ctx) // the owner's load waits, and so may a load on this member
	for _, r := range reg.answer(keystate.WithHint(ctx, m.Hint), m.Keys) {
		item := message.LoadItem{
			Data: r.Data, TTL: r.TTL, Mark: uint64(r.Mark), Private: r.Private, Unsure: !r.IsAnswered, IsNew: r.IsNew,
		}
		if r.Err != nil {
			item.Failed = true
			item.Text, item.Causes = reg.Delegate.Encode(r.Err)
		}
		reply.Items = append(reply.Items, item)
	}
	return reply
}

// answer ends this member's leases of some keys, and returns their values.
func (reg *Registry) answer(ctx context.Context, keys []string) []origin.Recalled {
	for _, key := range keys {
		reg.changeLease(key, func(l *lease) { l.recalled = reg.now() })
	}
	return reg.Lessee.Recall(ctx, keys, reg.isFit())
}
