package node

import "github.com/p2pcache/p2pcache/node/internal/message"

// step is what a fetch does after a request. Single keys, ranges and batches all get it from
// nextStep. The last two only accept replies, and leave the other steps to a fetch of the key.
type step int

const (
	accept        step = iota // the reply ends the Get, even if it is an error of the origin
	askAgain                  // the same member
	awaitRing                 // the member does not own the key by its ring
	tryNextHolder             // and after the last one, load the key here
	loadUnstored              // for this fetch alone: the owner has no Loader, and this member has one
)

// exchange is all that the next step depends on.
type exchange struct {
	status  message.Status
	version uint64

	toOwner   bool // the member was to answer only as the key's owner
	cutShort  bool // the request had less time than the fetch, and may have failed only for that
	hasLoader bool // this member has one

	// outdated says that this member knows a write that the reply lacks. The fields below are set
	// only then.
	outdated    bool
	minVersion  uint64 // of that write
	writeFailed bool   // it never reached the owner, so the reply is right
	late        bool   // the rest of the time is needed to load the key here
}

// nextStep has the rules for retries, failover and versions.
func nextStep(x *exchange) step {
	switch {
	case x.cutShort: // others may wait for the fetch, and must not get the caller's timeout
		return askAgain
	case x.status == message.StatusNotOwner && x.toOwner:
		return awaitRing
	case !x.status.IsFinal():
		return tryNextHolder
	case x.status == message.StatusNoOrigin && x.hasLoader:
		return loadUnstored
	case !x.outdated, x.writeFailed:
		return accept
	case x.version == 0, x.version >= x.minVersion, x.late: // another request would not help
		return tryNextHolder
	}
	return askAgain // a write has overtaken the reply
}

// describe fills in the fields that depend only on the reply and the key.
func (x *exchange) describe(g *Group, hash uint64, key string, reply *message.GetReply) {
	x.status = reply.Status
	x.version = reply.Version
	x.hasLoader = g.cfg.Load != nil
	isAbsent := reply.Status == message.StatusAbsent || reply.Status == message.StatusNoOrigin
	hasVersion := reply.Status == message.StatusFound || (isAbsent && reply.Version > 0)
	x.outdated = hasVersion && !g.keyState.Accepts(hash, key, reply.Version)
}

// accepts reports whether the step after a reply for a key is to accept it.
func (g *Group) accepts(hash uint64, key string, reply *message.GetReply) bool {
	var x exchange
	x.describe(g, hash, key, reply)
	return nextStep(&x) == accept
}
