package handoff

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// ErrLost means that a member has left without passing on or saving irreplaceable entries.
var ErrLost = errors.New("entries without an origin were lost")

// leftover counts the entries of a leaving node that no member has taken.
type leftover struct {
	entries       int64
	withoutOrigin int64    // those of the program that cannot be reloaded
	lost          int64    // withoutOrigin, if the cluster keeps running without them
	groups        []string // that have any entries left
	isRefused     bool     // one of the groups has members that did not take them
}

// leftover counts what the stores still have.
func (m *Manager) leftover() (all leftover) {
	for _, rb := range m.all() {
		left, v := rb.countValues(), rb.Store.Members.View()
		if left == 0 {
			continue
		}
		all.add(rb, left)
		all.isRefused = all.isRefused || slices.ContainsFunc(v.Others, v.IsOnRing)
		stays := func(p *peers.Peer) bool { return !p.Draining }
		if rb.isIrreplaceable() && slices.ContainsFunc(v.Others, stays) {
			all.lost += left
		}
	}
	return all
}

func (rb *Rebalancer) countValues() (count int64) {
	for key, e := range rb.Store.Raw.All() {
		if e.Kind == lru.Owned && !e.Absent && rb.Store.MaySave(key, e.Version) {
			count++
		}
	}
	return count
}

func (l *leftover) add(rb *Rebalancer, entries int64) {
	l.entries += entries
	l.groups = append(l.groups, rb.Store.Name)
	if rb.isIrreplaceable() {
		l.withoutOrigin += entries
	}
}

func (rb *Rebalancer) isIrreplaceable() bool { return !rb.Store.HasOrigin && !rb.IsAuxiliary }

// maxLoggedGroups bounds the names in a line of the log.
const maxLoggedGroups = 10

// report logs the result of Leave, and returns its error. late is that of its context.
func (m *Manager) report(left leftover, saves bool, late error) error {
	level := zerolog.WarnLevel
	var text string
	switch {
	case left.entries == 0:
		level, text = zerolog.InfoLevel, "handoff complete"
	case saves && left.isRefused:
		text = "handoff finished with entries left that other members did not accept; saving them in the snapshot; " +
			"they are missing until this member restarts"
	case saves:
		level, text = zerolog.InfoLevel, "handoff finished with entries left; saving them in the snapshot"
	case late != nil:
		text = "handoff timed out with entries left; dropping them; " +
			"check that the other members are reachable, or raise the drain timeout"
	case left.isRefused:
		text = "handoff finished with entries left that other members did not accept; dropping them; " +
			"check that the members are reachable, have the same limits, and have a quorum"
	default:
		text = "handoff finished with entries left that no remaining member can take; dropping them"
	}
	s := m.Progress()
	line := left.addTo(m.cfg.Logger.WithLevel(level))
	line.Int64("entries", s.Given).Int64("bytes", s.Bytes).Dur("took_ms", s.Took).Msg(text)

	if saves || (late == nil && left.lost == 0) {
		return nil
	}
	text = fmt.Sprintf("handoff incomplete: %d of %d entries were not transferred", left.entries, left.entries+s.Given)
	if left.lost == 0 {
		return fmt.Errorf("%s: %w", text, late)
	}
	return fmt.Errorf("%w: %s, and %d of them have no origin: %w", ErrLost, text, left.lost, cmp.Or(late, errDeclined))
}

var errDeclined = errors.New("the remaining members did not accept them, or lack their group")

func (l *leftover) addTo(line *zerolog.Event) *zerolog.Event {
	line.Int64("left", l.entries)
	if l.entries > 0 {
		line.Int64("without_origin", l.withoutOrigin)
		line.Strs("groups", l.groups[:min(len(l.groups), maxLoggedGroups)])
	}
	return line
}

// LeaveAlone takes the place of Leave if there is no other member, and no snapshot. Such a node
// cannot keep its entries, so only those that a program has stored are worth a warning.
func (m *Manager) LeaveAlone() {
	m.Stop()
	var left leftover
	for _, rb := range m.all() {
		if entries := rb.Store.Raw.Stats().Owned.Entries; entries > 0 && rb.isIrreplaceable() {
			left.add(rb, int64(entries))
		}
	}
	if left.entries > 0 {
		left.addTo(m.cfg.Logger.Warn()).
			Msg("the last member is shutting down; dropping entries that have no origin; enable snapshots to keep them")
	}
}
