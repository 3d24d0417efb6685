package pages

import (
	"fmt"
	"slices"
	"sync"

	"github.com/p2pcache/p2pcache/node"
)

// problemGossipRejected is the only trace that a member with a wrong secret leaves in the cluster
// that it tries to join. It is derived from the history of a counter, which only the pages keep.
const problemGossipRejected node.ProblemKind = "gossip-rejected"

// rejectionSteps is how many steps of the history are checked for rejected gossip: one minute.
const rejectionSteps = 12

// rejections remembers the count of rejected gossip messages at the end of the last steps. The zero
// value is ready for use.
type rejections struct {
	mu     sync.Mutex // guards counts
	counts []uint64   // the oldest first
}

func (r *rejections) add(count uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts = append(r.counts, count)
	if len(r.counts) > rejectionSteps+1 {
		r.counts = slices.Delete(r.counts, 0, 1)
	}
}

// problems returns a problem if gossip was rejected in several steps. A member that cannot join
// keeps retrying, unlike a port scan.
func (r *rejections) problems() []node.Problem {
	r.mu.Lock()
	counts := slices.Compact(slices.Clone(r.counts))
	r.mu.Unlock()
	if stepsWithRejections := len(counts) - 1; stepsWithRejections < 2 {
		return nil
	}
	return []node.Problem{{
		Kind: problemGossipRejected,
		Message: fmt.Sprintf("rejected %d gossip messages in the last minute; a process with a different secret or cluster label may be trying to join",
			counts[len(counts)-1]-counts[0]),
		Remedy: `search this member's log for "rejected gossip" to find the sender, and check the sender's secret and cluster label`,
	}}
}
