// Package handoff sends entries to the members that should hold them.
//
// A node does so after each change of the ring, and not only when it leaves: in a group without an
// origin, a value that only its previous owner holds would be lost with that. What a member does
// not take is remembered as a hint, and sent again later: see hints.go.
//
// Entries travel in batches: see batch.go. The most requested ones go first, and stale ones last. A
// full member takes stale entries only if its last load has failed.
//
// Each request says when its entries were last checked, so that a late one cannot undo a write: see
// keystate.Transit. Entries that a member refuses for that reason are checked and sent again.
//
// A sender that gives up an entry cannot serve the holders of a ring that it has yet to see. So it
// names its ring, and a receiver with another one passes the entry on to the other holders.
//
// A holder is sent all its entries if it has closed its group, has restarted on a static list, or
// may have lost its snapshot. A member is complete while it has nothing to send.
package handoff

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Rebalancer has the state of one cache group's handoffs, which a Manager runs.
type Rebalancer struct {
	Store  *visibility.Store
	Clocks *order.Node // dates the check of each entry by its receiver's clock
	First  bool        // a leaving node hands it over before other groups with an origin

	IsAuxiliary bool // its entries are a library's, and not the program's

	changed  time.Time    // when run last began a hand-over for a change of the ring
	declined atomic.Int64 // entries since the last line in the log: see reviewDeclined

	straysHeld atomic.Int64 // counts the callers of HoldStrays
	hasDemoted atomic.Bool  // the store may have backups
	hints      hints
	swept      *tenure.Newcomers // of the last sweep; for run alone

	offered task.Moment // when an entry was last checked before it was handed over

	// completed is the newest view whose entries this node has handed over completely.
	completed atomic.Pointer[peers.View]
	given     []entryID     // by Leave, sorted
	pending   []*peers.View // completed, and later views under which entries may have come; for run alone
}

// Init prepares a Rebalancer whose Clocks and Store are set. The Store must be empty.
func (rb *Rebalancer) Init() {
	rb.pending = []*peers.View{rb.Store.Members.View()}
	rb.completed.Store(rb.pending[0])
	rb.changed, rb.swept = time.Now(), new(tenure.Newcomers)
	rb.hints.byPeer = make(map[string]*missed)
}

// IsHandingOff reports whether the holders of a key may have got an entry from this node that the
// key's owner knows nothing of.
func (rb *Rebalancer) IsHandingOff() bool { return rb.offered.IsWithin(peers.JoinWindow) }

// hasMovedFrom reports whether keys may have other holders now than in v.
func (rb *Rebalancer) hasMovedFrom(v *peers.View) bool {
	return peers.RingDiff{From: v, To: rb.Store.Members.View()}.MovesKeys()
}

// Config is what a Manager needs of its node.
type Config struct {
	Context context.Context // ends when the node is closed
	Tasks   *task.Scope
	Logger  zerolog.Logger
	Tenure  *tenure.Node
}

// Manager hands over a node's entries. Its methods may be called concurrently.
type Manager struct {
	cfg     Config
	wake    chan struct{} // holds an element after the view has changed
	hinted  chan struct{} // holds an element after a hint was added
	up      chan struct{} // holds an element after a peer has answered again
	strayed chan struct{} // holds an element after ExpectStray
	asked   chan func(context.Context)

	cancel   context.CancelFunc // ends run
	done     chan struct{}      // closed when run has ended
	progress progress

	changes atomic.Uint64 // counts the calls of ViewChanged
	doneAt  atomic.Uint64 // changes, when run last found IsDone true

	groupsMu sync.Mutex                    // guards groups and sorted, and writes to longest
	groups   map[*Rebalancer]time.Duration // each with its part of longest
	sorted   []*Rebalancer                 // by name; nil after groups has changed
	longest  atomic.Int64                  // in ns: see Longest

	mu      sync.RWMutex // held while leaving is set; read-locked while a copy is stored
	leaving atomic.Bool
}

// Init prepares a Manager. Call it before any other method.
func (m *Manager) Init() {
	m.groups = make(map[*Rebalancer]time.Duration)
	m.wake, m.hinted, m.up = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	m.strayed, m.asked = make(chan struct{}, 1), make(chan func(context.Context))
}

// Start starts to hand over entries after each change of the ring.
func (m *Manager) Start(cfg Config) {
	m.cfg = cfg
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
	m.sorted = nil
	m.noteSizeLocked(rb)
}

// Remove undoes Add.
func (m *Manager) Remove(rb *Rebalancer) {
	m.groupsMu.Lock()
	defer m.groupsMu.Unlock()
	m.longest.Add(-int64(m.groups[rb]))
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

// Resized must be called after a group has changed its size.
func (m *Manager) Resized(rb *Rebalancer) {
	m.groupsMu.Lock()
	defer m.groupsMu.Unlock()
	if _, ok := m.groups[rb]; ok { // it may have been removed meanwhile
		m.noteSizeLocked(rb)
	}
}

func (m *Manager) noteSizeLocked(rb *Rebalancer) {
	needs := TimeFor(rb.Store.Raw.MaxBytes())
	m.longest.Add(int64(needs - m.groups[rb]))
	m.groups[rb] = needs
}

// Longest returns how long a member with the same groups may need to hand over its entries.
func (m *Manager) Longest() time.Duration { return time.Duration(m.longest.Load()) }

// ViewChanged must be called after each change of a view. It does not block.
func (m *Manager) ViewChanged() {
	m.changes.Add(1)
	task.Signal(m.wake)
}

// PeerAnswers must be called after a peer has answered that did not answer before. It does not
// block.
func (m *Manager) PeerAnswers() { task.Signal(m.up) }

// IsDone reports whether everything was handed over that others own now.
func (m *Manager) IsDone() bool {
	return !slices.ContainsFunc(m.all(), func(rb *Rebalancer) bool { return rb.hasMovedFrom(rb.completed.Load()) })
}

// MayBeBusy is the opposite of IsDone, but does not look at each group. It is also true for a
// moment after a change that moves no keys.
func (m *Manager) MayBeBusy() bool { return m.doneAt.Load() != m.changes.Load() }

// run hands over entries until ctx ends.
func (m *Manager) run(ctx context.Context) {
	var replay, sweep <-chan time.Time
	for {
		changes := m.changes.Load()
		if m.MayBeBusy() && m.IsDone() {
			m.doneAt.Store(changes)
		}
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
			m.handOffChange(ctx, false)
			sweep = m.sweep(ctx)
		case do := <-m.asked:
			do(ctx)
			task.Signal(m.strayed)
		case <-m.strayed:
			if sweep == nil {
				sweep = time.After(hintPause)
			}
		case <-sweep:
			sweep = m.sweep(ctx)
		case <-m.hinted:
			if replay == nil {
				replay = time.After(hintPause)
			}
		case <-m.cfg.Tenure.Resumed():
			task.Signal(m.up)
		case <-m.up:
			for _, rb := range m.all() {
				rb.hints.makeDue()
			}
			task.Signal(m.hinted)
		case <-replay:
			replay = nil
			m.replayHints(ctx)
		}
	}
}

// handOffChange hands over what the rings have given to other members. If all is true, it looks for
// misplaced entries even if no ring has changed.
func (m *Manager) handOffChange(ctx context.Context, all bool) {
	moved := slices.DeleteFunc(m.all(), func(rb *Rebalancer) bool {
		return !all && !slices.ContainsFunc(rb.pending, rb.hasMovedFrom)
	})
	if len(moved) == 0 {
		return
	}
	for _, rb := range moved {
		rb.restoreBackups()
	}
	m.progress.begin(moved, false)
	defer m.progress.end()
	pace, done := m.servingRate(), true
	for _, rb := range moved {
		done = m.handOffGroup(ctx, rb, pace, all) && done
	}
	if s := m.Progress(); done && s.Given+s.Refused > 0 {
		m.cfg.Logger.Info().Int64("entries", s.Given).Int64("bytes", s.Bytes).Int64("refused", s.Refused).Dur("took_ms", s.Took).
			Msg("rebalancing complete: handed off entries to their new owners")
	}
}

// handOffGroup hands over what a group's ring has given to other members since the last complete
// hand-over. If the ring has changed several times since then, entries may have come under any of
// the rings in between. It returns false if the ring has changed meanwhile.
func (m *Manager) handOffGroup(ctx context.Context, rb *Rebalancer, pace *rate.Limiter, all bool) bool {
	now, stopped := rb.Store.Members.View(), false
	if !all {
		rb.changed = time.Now()
	}
	current := func() bool {
		stopped = stopped || ctx.Err() != nil || rb.hasMovedFrom(now) // even if the ring turns back
		return !stopped
	}
	for _, from := range rb.pending {
		if d := (peers.RingDiff{From: from, To: now}); all || d.MovesKeys() {
			t := &transfer{manager: m, rebalancer: rb, change: d, current: current, rate: pace, workers: servingWorkers, again: all}
			rb.Store.KeyState.BeginHandoff()
			t.run(ctx)
			t.runStale(ctx)
			t.demote()
			rb.Store.KeyState.EndHandoff()
		}
	}
	ended := current()
	if ended && !rb.hints.isFull() {
		rb.pending = nil
	}
	rb.pending = append(rb.pending, now)
	if len(rb.pending) > peers.MaxPreviousRings+1 {
		rb.pending = slices.Delete(rb.pending, 1, 2)
	}
	rb.completed.Store(rb.pending[0])
	return ended
}

// Accept calls store, which stores a copy that a peer has sent. It returns false, and does not call
// it, if this node is leaving. A copy that came before that is handed over. So no copy is lost that
// a peer believes to be here.
func (m *Manager) Accept(store func()) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.leaving.Load() {
		return false
	}
	store()
	return true
}

// StopAccepting makes Accept return false from now on. It waits for the copies that are being
// stored.
func (m *Manager) StopAccepting() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leaving.Store(true)
}

// IsLeaving reports whether StopAccepting was called.
func (m *Manager) IsLeaving() bool { return m.leaving.Load() }
