package pages

import (
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// View is the last view that a member knows, and its place in it. See hook.View.
type View struct {
	Number  uint64   `json:"number"` // 0 if the member knows no founded cluster
	Leader  string   `json:"leader,omitempty"`
	Members []string `json:"members,omitempty"` // sorted

	HasLease bool `json:"has_lease"`

	// WaitingFor has the members without which this one has no majority.
	WaitingFor []string `json:"waiting_for,omitempty"`
}

func viewOf(s node.Stats) *View {
	v := hook.Of(s).View
	shown := &View{Number: v.Number, Leader: v.Leader, Members: v.Members, HasLease: v.HasLease}
	if s.NoQuorum { // a lease that is a little late needs no operator
		shown.WaitingFor = v.WaitingFor
	}
	return shown
}
