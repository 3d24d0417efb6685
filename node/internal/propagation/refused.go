package propagation

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A member that lacks a group refuses an invalidation, and the sender continues without it. But an
// older entry may be on its way to that member, and arrive after it has created the group. So the
// member keeps such invalidations for as long as a group would, and a new group begins by applying
// them. Only entries from members without transit checks need this: all others have a
// message.Check.

const (
	// maxRefusedBytes bounds a list of refusals. That is room for about 2,000 short keys.
	maxRefusedBytes = 256 << 10

	// refusalBytes is the memory overhead of a refusal, excluding its group name and key.
	refusalBytes = 96
)

type refusal struct {
	tenure.Write
	group string
	at    time.Time
}

func (r refusal) size() int { return refusalBytes + len(r.group) + len(r.Key) }

// refusals are the latest invalidations for groups that the member lacks. The zero value is empty.
type refusals struct {
	mu    sync.Mutex // guards following
	list  []refusal  // the oldest first
	bytes int
}

func (l *refusals) add(r refusal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = append(l.list, r)
	l.bytes += r.size()
	for l.bytes > maxRefusedBytes {
		l.bytes -= l.list[0].size()
		l.list[0] = refusal{}
		l.list = l.list[1:]
	}
}

// of returns the invalidations of a group that are so recent that an older entry may still arrive.
func (l *refusals) of(group string) (writes []tenure.Write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.list {
		if r.group == group && time.Since(r.at) < keystate.MinVersionFor {
			writes = append(writes, r.Write)
		}
	}
	return writes
}

// NoteRefused records w, a write for a group that the member lacks, if it is an invalidation, and
// reports whether it is. If so, the caller must look up the group again: if the group was created
// meanwhile, ApplyRefused may have missed the invalidation.
func (n *Node) NoteRefused(group string, w message.Propagation) bool {
	if w.Action == message.StoreKey {
		return false
	}
	write := tenure.Write{Version: w.Version, Prefix: !w.Action.IsOfOneKey()}
	if w.Action != message.Purge {
		write.Key = strings.Clone(w.Key)
	}
	list := &n.refusedKeys
	if write.Prefix {
		list = &n.refusedPrefixes
	}
	list.add(refusal{write, strings.Clone(group), time.Now()})
	return true
}

// ApplyRefused applies the invalidations that arrived before the member had the group. Call it
// after the group becomes visible to requests, and before the group takes over any key.
func (f *Fanout) ApplyRefused() {
	f.Learn(f.Context, slices.Concat(f.refusedPrefixes.of(f.Entries.Name), f.refusedKeys.of(f.Entries.Name)))
}
