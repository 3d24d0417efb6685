package pgmemo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

// A cursor says that the changes of all transactions in a snapshot have been invalidated. That
// stays true, so it does no harm if an old cursor replaces a newer one. Members share it as JSON.
//
// It also holds in another cluster. An invalidation is a write, so a cluster that this one meets
// drops all its stamps.
type cursor struct {
	Epoch    string        `json:"epoch"` // see p2pcache.epoch; empty if there is no cursor
	Snapshot xact.Snapshot `json:"snapshot"`
}

const (
	cursorKey = "cursor"

	// sharePatience keeps polls going while the owner of the shared cursor does not answer.
	sharePatience = 250 * time.Millisecond

	// shareEvery keeps the shared cursor ahead of pruning while no watched table changes.
	shareEvery = 5 * time.Second

	// minSharePause saves the requests for most writes of the cursor. A new leader repeats the
	// invalidations of that time.
	minSharePause = 100 * time.Millisecond
)

// cursors has this member's cursor, and the one that all members share. The shared one tells a new
// member and a new leader where to begin. Only owner and isOwner are safe for concurrent use.
type cursors struct {
	node  *node.Node
	group *node.Group

	own        cursor
	shared     cursor // as it was last read
	sharedAt   time.Time
	isUnshared bool // own has got ahead of the shared one by invalidations, or by shareEvery
}

func newCursors(n *node.Node, group string) (*cursors, error) {
	cfg := node.GroupConfig{MaxBytes: 1 << 20, Replicas: 2}
	hook.Set(&cfg, hook.GroupConfig{IsAuxiliary: true})
	g, err := n.NewGroup(group, cfg)
	if err != nil {
		return nil, err
	}
	return &cursors{node: n, group: g}, nil
}

func (c *cursors) close() error { return c.group.Close() }

// owner returns the name of the member that owns the shared cursor.
func (c *cursors) owner() string {
	if owners := c.node.Owners(c.group.Name(), cursorKey, 1); len(owners) > 0 {
		return owners[0].Name
	}
	return c.node.Self().Name
}

func (c *cursors) isOwner() bool { return c.owner() == c.node.Self().Name }

// read returns the cursor to poll from.
func (c *cursors) read(ctx context.Context) (cursor, error) {
	hasOwn, patience := c.own.Epoch != "", invalidationTimeout
	if hasOwn {
		patience = sharePatience
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	value, err := c.group.Get(ctx, cursorKey)
	if errors.Is(err, node.ErrClosed) || (err != nil && !hasOwn && !errors.Is(err, node.ErrNotFound)) {
		return cursor{}, clusterError{fmt.Errorf("failed to read the poll position from the cluster: %w", err)}
	}
	var shared cursor
	if err != nil || json.Unmarshal([]byte(value.String()), &shared) != nil {
		c.shared = cursor{}
		return c.own, nil
	}
	c.shared = shared
	return better(c.own, shared), nil
}

// better returns the cursor that leaves the least to invalidate. If the epochs differ, it is the
// shared one: either this member's is outdated, or another member has cached what it has read
// elsewhere.
func better(own, shared cursor) cursor {
	if own.Epoch == shared.Epoch && own.Snapshot.IsAfter(shared.Snapshot) {
		return own
	}
	return shared
}

// resetAtFirstPoll is the reason for the reset with which each cluster starts.
const resetAtFirstPoll = "first poll since the cluster started"

// explainEpoch says why a cursor does not have the epoch of the database.
func (c *cursors) explainEpoch(since, now cursor) string {
	switch {
	case since.Epoch == "":
		return resetAtFirstPoll
	case c.own.Epoch == now.Epoch:
		return "another member polls a different PostgreSQL server; all members must use the same database"
	}
	return "PostgreSQL was restarted, failed over or restored, or the schema p2pcache was recreated"
}

// advance moves this member's cursor, and notes whether the shared one must follow.
func (c *cursors) advance(ctx context.Context, next cursor, hasInvalidated bool) {
	c.own = next
	isLagging := next.Snapshot.IsAfter(c.shared.Snapshot) && time.Since(c.sharedAt) >= shareEvery
	c.isUnshared = c.isUnshared || hasInvalidated || isLagging
	if c.shared.Epoch != next.Epoch {
		c.share(ctx)
	}
}

// shareIfDue writes the shared cursor if it must follow, unless it has just been written.
func (c *cursors) shareIfDue(ctx context.Context) {
	if c.isUnshared && time.Since(c.sharedAt) >= minSharePause {
		c.share(ctx)
	}
}

// share may fail, and then another member repeats some work.
func (c *cursors) share(ctx context.Context) {
	c.trySet(ctx, cursorKey, c.own)
	c.sharedAt, c.isUnshared = time.Now(), false
}

// trySet shares a value as JSON, and ignores a failure.
func (c *cursors) trySet(ctx context.Context, key string, value any) {
	ctx, cancel := context.WithTimeout(ctx, sharePatience)
	defer cancel()
	data, _ := json.Marshal(value) // it has only plain fields
	_ = c.group.Set(ctx, key, node.Value{Data: data})
}
