// Package handoff moves entries between views.
//
// Once a view is cleared, no member acts on an earlier one. Each member then sends its entries to
// their new holders, drops those that it no longer holds, and reports that to package authority.
// Until all have done so, writes also reach the former holders, and owners look there for missing
// keys. So authority moves at once, and the data follows.
//
// A member sends an entry until its receivers have it, or the group's placement changes. A receiver
// that does not answer is soon excluded, which is such a change.
//
// Entries travel in batches: see batch.go. The most requested ones go first, and stale ones last. A
// full member takes stale entries only if its last load has failed.
//
// Each request says when its entries were last checked, so that a late one cannot undo a write: see
// keystate.Transit. Entries that a member refuses for that reason are checked and sent again.
package handoff

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Rebalancer has the state of one cache group's handoffs, which a Manager runs.
type Rebalancer struct {
	Store  *visibility.Store
	Clocks *order.Node // dates the check of each entry by its receiver's clock
	First  bool        // a leaving node hands it over before other groups with an origin

	IsAuxiliary bool // its entries are a library's, and not the program's

	distributions atomic.Int64      // the running calls of Distribute, which sweep for a transfer
	declined      atomic.Int64      // entries since the last line in the log
	completed     peers.PlacementID // the last for which all entries were moved; for run alone
}

// isEmpty reports whether the group has no entry, and no load that could store one.
func (rb *Rebalancer) isEmpty() bool {
	isLoading := rb.Store.KeyState.Loads.HasAny(func(uint64) bool { return true }) // first: it may end
	return !isLoading && rb.Store.Raw.Len() == 0
}

// Config is what a Manager needs of its node.
type Config struct {
	Context   context.Context // ends when the node is closed
	Tasks     *task.Scope
	Logger    zerolog.Logger
	Authority *authority.Node
}

// Manager hands over a node's entries. Its methods may be called concurrently.
type Manager struct {
	cfg      Config
	cancel   context.CancelFunc // ends run
	done     chan struct{}      // closed when run has ended
	progress progress

	departure atomic.Pointer[departure] // nil before BeginLeave

	groupsMu sync.Mutex           // guards groups and sorted
	groups   map[*Rebalancer]bool // all true
	sorted   []*Rebalancer        // by name; nil after groups has changed

	accepting sync.RWMutex // read-locked while another member's entry is stored
}

// Start starts to hand over entries after each change of the view. Call it before any other method.
func (m *Manager) Start(cfg Config) {
	m.cfg, m.groups = cfg, make(map[*Rebalancer]bool)
	m.done = make(chan struct{})
	ctx, cancel := context.WithCancel(cfg.Context)
	m.cancel = cancel
	cfg.Tasks.Go(func() {
		defer close(m.done)
		m.run(ctx)
	})
}

// Add makes the Manager hand over the entries of a group, until Remove.
func (m *Manager) Add(rb *Rebalancer) {
	m.groupsMu.Lock()
	defer m.groupsMu.Unlock()
	m.groups[rb], m.sorted = true, nil
}

// Remove undoes Add.
func (m *Manager) Remove(rb *Rebalancer) {
	m.groupsMu.Lock()
	defer m.groupsMu.Unlock()
	delete(m.groups, rb)
	m.sorted = nil
}

// all returns the groups, sorted by name. The caller may change the slice.
func (m *Manager) all() []*Rebalancer {
	m.groupsMu.Lock()
	defer m.groupsMu.Unlock()
	if m.sorted == nil {
		m.sorted = slices.SortedFunc(maps.Keys(m.groups), func(a, b *Rebalancer) int { return strings.Compare(a.Store.Name, b.Store.Name) })
	}
	return slices.Clone(m.sorted)
}

// run moves the entries for each open view, until ctx ends.
func (m *Manager) run(ctx context.Context) {
	var reported uint64
	for ctx.Err() == nil {
		changed := m.cfg.Authority.Changes()
		v, ok := m.cfg.Authority.AwaitOpen(ctx)
		switch {
		case !ok:
			return
		case v.Tag == reported:
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		case m.move(ctx, v):
			if v.IsLeaving() && m.departure.Load() != nil {
				return // the node reports it, once the rest is saved
			}
			reported = v.Tag
			m.cfg.Authority.Transferred(v.Tag)
		}
	}
}

// move hands over and drops what this node does not hold in a view. It returns false if the view
// has changed, and the work is not done.
func (m *Manager) move(ctx context.Context, open *peers.View) (isDone bool) {
	m.AwaitAccepted()
	var transfers []*transfer
	var moving []*Rebalancer
	for _, rb := range m.all() {
		v := rb.Store.Members.View()
		switch {
		case v.Tag != open.Tag:
			return false
		case !v.HasEarlierPlacements(), v.PlacementID() == rb.completed:
		case v.HasOnlyGainedKeys(), rb.isEmpty():
			rb.completed = v.PlacementID()
		default:
			transfers, moving = append(transfers, &transfer{manager: m, rebalancer: rb, view: v}), append(moving, rb)
		}
	}
	if len(transfers) == 0 {
		return ctx.Err() == nil
	}
	m.progress.begin(moving, open.IsLeaving())
	defer m.progress.end()
	isDone = m.runAll(ctx, transfers, open.IsLeaving())
	if s := m.Progress(); isDone && !open.IsLeaving() && s.Given+s.Refused > 0 {
		m.cfg.Logger.Info().Int64("entries", s.Given).Int64("bytes", s.Bytes).Int64("refused", s.Refused).Dur("took_ms", s.Took).
			Msg("rebalancing complete: handed off entries to their new owners")
	}
	return isDone
}

// runAll runs transfers in the order of urgency, and reports whether all are complete. The stale
// entries of all groups come last.
func (m *Manager) runAll(ctx context.Context, transfers []*transfer, isLeaving bool) (isDone bool) {
	pace, workers := m.servingRate(), servingWorkers
	var limit *adaptiveLimit
	if d := m.departure.Load(); d != nil && isLeaving {
		pace, workers, limit = m.leavingRate(d.end), leaveWorkers, newAdaptiveLimit(m.behind(d.end))
	}
	for _, t := range transfers {
		t.ctx, t.rate, t.limit = ctx, pace, limit
		t.keepsLeftover = limit != nil
		if t.keepsLeftover {
			t.rebalancer.Store.Raw.BeginDrain()
		}
	}
	for level := range numUrgencies {
		urgent := slices.DeleteFunc(slices.Clone(transfers), func(t *transfer) bool { return t.rebalancer.urgency() != level })
		sendAll(ctx, workers, inTurns(urgent, (*transfer).fresh))
	}
	sendAll(ctx, workers, inTurns(transfers, (*transfer).leftStale))
	m.awaitLoads(ctx, transfers)
	sendAll(ctx, workers, inTurns(transfers, (*transfer).late))
	isDone = true
	for _, t := range transfers {
		isDone = t.finish() && isDone
		m.logDeclined(t.rebalancer)
	}
	return isDone
}

// Accept calls store, which applies another member's write or stores its entry, if the group is in
// the view with a tag. It reports whether it has.
func (m *Manager) Accept(rb *Rebalancer, tag uint64, store func()) bool {
	m.accepting.RLock()
	defer m.accepting.RUnlock()
	v := rb.Store.Members.View()
	if v.Tag != tag || !m.cfg.Authority.IsClean(v) || m.cfg.Authority.IsStopped() {
		return false
	}
	store()
	return true
}

// AwaitAccepted waits for the calls of Accept that may have seen an earlier view.
func (m *Manager) AwaitAccepted() {
	m.accepting.Lock()
	defer m.accepting.Unlock()
}
