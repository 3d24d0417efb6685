package order

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// The owner posts a write to the replica as soon as it is stored, and waits for the reply without a
// goroutine. Whatever is unusual continues with stepPropagate, which repeats the write.
//
// In a group with a Generator, a Remove stores a new value. Its readers compare it with what other
// members have seen, so all should get it at the same moment. The owner therefore sends it to the
// borrowers too, and waits for them together with the replica.

// postPatience is how long a job waits for the replica before it continues with stepPropagate. That
// sends the write again, so the time must exceed the round trip to a distant region.
const postPatience = 250 * time.Millisecond

// The values of job.replica, which are the results of Config.Post.
const (
	replicaIsCurrent int32 = iota // or there is none
	replicaIsAwaited
	replicaIsUnsure
)

// replaceRemove turns a Remove into a Set of a generated value, if the group has a Generator. It
// skips keys that are not in the store: their value might never be read, and would waste memory.
func (j *job) replaceRemove() {
	cfg := &j.sequencer.cfg
	if cfg.Generator == nil || j.change.Op != message.Remove {
		return
	}
	if _, held := cfg.Store.Cache.Peek(j.Key); held {
		j.change = message.Change{Op: message.Set, Data: cfg.Generator.Next(), TTL: cfg.Store.Expiry.TTLOrDefault(0)}
		j.KeepsBorrowers = j.change.TTL == 0 && nearcache.MayReplace()
	}
}

// announce begins to send a write that was just applied, and chooses the next step.
func (j *job) announce() {
	cfg := &j.sequencer.cfg
	j.step = stepConfirm
	if cfg.MustPropagate(j.Hash) {
		j.replica.Store(replicaIsAwaited)
		j.isPosted = true
		if !cfg.Post(j.Hash, j.propagationOf(&j.item), j.endPost) {
			j.step = stepPropagate
		}
	}
	cfg.Near.Replace(&j.Write)
}

func (j *job) endPost(isComplete bool) {
	if isComplete {
		j.replica.Store(replicaIsCurrent)
	} else {
		j.replica.Store(replicaIsUnsure)
	}
	j.sequencer.cfg.Store.KeyState.Writes.Wake(&j.Write.Write)
}

// confirm runs stepConfirm, after the job has left the key's queue. It returns false if the job is
// asleep.
func (j *job) confirm() bool {
	j.OutOfTurn = true
	progress := keystate.Woken
	for progress == keystate.Woken {
		progress = j.awaitOthers()
	}
	switch {
	case progress == keystate.Waits:
		return false
	case progress == keystate.Done && j.running.MayComplete(j.Hash):
		j.end()
	default:
		j.step = stepPropagate
	}
	return true
}

func (j *job) awaitOthers() keystate.Progress {
	cfg := &j.sequencer.cfg
	switch j.replica.Load() {
	case replicaIsCurrent:
		return cfg.Near.Replaced(&j.Write)
	case replicaIsAwaited:
		if left := postPatience - time.Since(j.appliedAt); left > 0 {
			return cfg.Store.KeyState.Writes.Sleep(&j.Write.Write, left)
		}
	}
	return keystate.Expired
}
