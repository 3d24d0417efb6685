package pages

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// maxSampled limits the texts in a Sample. There may be thousands of groups, each with a reason of
// its own.
const maxSampled = 5

// Snapshot is the node.SnapshotStatus of one group on one member.
type Snapshot struct {
	State node.SnapshotState `json:"state"`

	// AgeSeconds is for how long it has had that state. Unlike a time, this means the same on
	// members whose clocks differ.
	AgeSeconds float64 `json:"age_seconds"`

	Entries    int64    `json:"entries"`
	Restored   int64    `json:"restored"`
	WaitingFor []string `json:"waiting_for,omitempty"`
	Reason     string   `json:"reason,omitempty"`
}

// Snapshots sums up the snapshots that are in one state, over groups and members.
type Snapshots struct {
	State node.SnapshotState `json:"state"`

	// AgeSeconds is that of the snapshot that got the state last.
	AgeSeconds float64 `json:"age_seconds"`

	// An entry counts once for each member that has saved it.
	Entries  int64 `json:"entries"`
	Restored int64 `json:"restored"`

	Groups     Sample `json:"groups"`
	Members    Sample `json:"members"` // those that have the snapshots
	WaitingFor Sample `json:"waiting_for"`
	Reasons    Sample `json:"reasons"`
}

// Sample has the size of a set of texts, and the first few in sorted order.
type Sample struct {
	Count int      `json:"count"`
	First []string `json:"first,omitempty"`
}

func sampleOf(set map[string]bool) Sample {
	all := slices.Sorted(maps.Keys(set))
	return Sample{Count: len(all), First: all[:min(len(all), maxSampled)]}
}

// snapshot returns nil for a group that had no snapshot.
func snapshot(s node.SnapshotStatus) *Snapshot {
	if s.State == "" {
		return nil
	}
	return &Snapshot{
		State: s.State, AgeSeconds: secondsSince(s.Since), Entries: s.Entries, Restored: s.Restored,
		WaitingFor: s.WaitingFor, Reason: s.Reason,
	}
}

// secondsSince is precise to a tenth.
func secondsSince(t time.Time) float64 { return math.Round(time.Since(t).Seconds()*10) / 10 }

// SnapshotsOf sums up the snapshots of a group, or of all groups if group is empty. The result has
// an element for each state that occurs, those that need an operator first.
func SnapshotsOf(members []MemberStats, group string) (all []Snapshots) {
	for _, state := range [...]node.SnapshotState{
		node.SnapshotWaiting, node.SnapshotDropped, node.SnapshotRestoring, node.SnapshotRestored,
	} {
		if sum := snapshotsIn(state, members, group); sum.Groups.Count > 0 {
			all = append(all, sum)
		}
	}
	return all
}

func snapshotsIn(state node.SnapshotState, members []MemberStats, group string) Snapshots {
	sum := Snapshots{State: state, AgeSeconds: math.Inf(1)}
	groups, holders := map[string]bool{}, map[string]bool{}
	awaited, reasons := map[string]bool{}, map[string]bool{}
	for _, m := range members {
		if m.Stats == nil {
			continue
		}
		for _, g := range m.Stats.Groups {
			s := g.Snapshot
			if s == nil || s.State != state || group != "" && g.Name != group {
				continue
			}
			sum.AgeSeconds = min(sum.AgeSeconds, s.AgeSeconds)
			sum.Entries += s.Entries
			sum.Restored += s.Restored
			groups[g.Name], holders[m.Name], reasons[s.Reason] = true, true, true
			for _, name := range s.WaitingFor {
				awaited[name] = true
			}
		}
	}
	delete(reasons, "")
	sum.Groups, sum.Members = sampleOf(groups), sampleOf(holders)
	sum.WaitingFor, sum.Reasons = sampleOf(awaited), sampleOf(reasons)
	return sum
}
