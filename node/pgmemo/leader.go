package pgmemo

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// The leader is the owner of the shared cursor. The other members ask it to poll, so that each
// commit is invalidated once, and concurrent calls of Sync share a poll. That only saves work: any
// number of members may poll at once, and a member does so itself if the leader does not answer.
//
// A request is a Get of a key that the leader owns in a group of its own. Each has a new key, so it
// never shares a load that has begun before it.

const (
	// leaderPatience is how long a member waits for the leader's poll.
	leaderPatience = time.Second

	// leaderPause is for how long it then polls by itself.
	leaderPause = 2 * time.Second

	syncPrefix  = "sync "
	quickPrefix = "quick "
)

// progress is what a poll has covered. The leader sends it as JSON. It is zero after a failure.
type progress struct {
	Cursor cursor
	Server string // see analysis.ServerSQL
}

// leader sends the requests of this member. It is not safe for concurrent use.
type leader struct {
	node     *node.Node
	group    *node.Group
	cursors  *cursors
	failedAt time.Time
}

// newLeader also answers the requests of other members, with poll.
func newLeader(n *node.Node, name string, c *cursors, poll func(context.Context, pollKind) progress) (*leader, error) {
	load := func(ctx context.Context, key string) (node.Value, error) {
		var done progress
		switch {
		case !c.isOwner(): // its own polls may be waiting for the asker
		case strings.HasPrefix(key, syncPrefix):
			done = poll(ctx, syncPoll)
		default:
			done = poll(ctx, quickPoll)
		}
		data, err := json.Marshal(done)
		return node.Value{Data: data, TTL: -1}, err
	}
	cfg := node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1, Load: load}
	hook.Set(&cfg, hook.GroupConfig{IsAuxiliary: true})
	g, err := n.NewGroup(name, cfg)
	if err != nil {
		return nil, err
	}
	return &leader{node: n, group: g, cursors: c}, nil
}

func (l *leader) close() error { return l.group.Close() }

// ask has another member poll, and reports whether that has covered at least as much as want. The
// poll begins after the call.
func (l *leader) ask(ctx context.Context, isSync bool, want progress) (_ cursor, ok bool) {
	if time.Since(l.failedAt) < leaderPause || l.cursors.isOwner() {
		return cursor{}, false
	}
	prefix := quickPrefix
	if isSync {
		prefix = syncPrefix
	}
	key, ok := l.newKey(prefix)
	if !ok {
		return cursor{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, leaderPatience)
	defer cancel()
	var got progress
	value, err := l.group.Get(ctx, key)
	if err != nil || json.Unmarshal([]byte(value.String()), &got) != nil || !got.covers(want) {
		l.failedAt = time.Now()
		return cursor{}, false
	}
	return got.Cursor, true
}

// newKey finds none if the leader lacks the group, as while it opens or closes its DB.
func (l *leader) newKey(prefix string) (_ string, ok bool) {
	const triesPerMember = 20
	name := l.cursors.owner()
	for range triesPerMember * len(l.node.Members()) {
		key := fmt.Sprintf("%s%x", prefix, rand.Uint64())
		if owners := l.node.Owners(l.group.Name(), key, 1); len(owners) > 0 && owners[0].Name == name {
			return key, true
		}
	}
	return "", false
}

func (p progress) covers(other progress) bool {
	isSameServer := p.Server == other.Server && p.Cursor.Epoch == other.Cursor.Epoch
	return isSameServer && !other.Cursor.Snapshot.IsAfter(p.Cursor.Snapshot)
}
