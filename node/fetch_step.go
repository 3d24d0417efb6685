package node

import "github.com/p2pcache/p2pcache/transport"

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
	lost     bool // there is no reply
	code     transport.Code
	version  uint64
	noOrigin bool // the member has said that it has no Loader

	toOwner   bool // the member was to answer only as the key's owner
	cutShort  bool // the request had less time than the fetch, and may have failed only for that
	hasLoader bool // this member has one

	// outdated says that this member knows a write that the reply lacks. The other fields count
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
	case x.lost:
		return tryNextHolder
	case x.code == notOwner && x.toOwner:
		return awaitRing
	case !isFinal(x.code):
		return tryNextHolder
	case x.code == transport.NotFound && x.noOrigin && x.hasLoader:
		return loadUnstored
	case !x.outdated, x.writeFailed:
		return accept
	case x.version == 0, x.version >= x.minVersion, x.late: // another request would not help
		return tryNextHolder
	}
	return askAgain // a write has overtaken the reply
}

// isFinal reports whether a Get ends with a reply of this code. If not, the member could not serve
// the Get, and another one may.
func isFinal(c transport.Code) bool {
	switch c {
	case transport.OK, transport.NotFound, transport.TooLarge, transport.Origin, transport.Timeout, transport.Overloaded:
		return true
	}
	return false
}

// isForOwner reports whether a Get is for the key's owner alone. nearcache.Group.Borrow makes it so
// by naming the sender. Any other member refuses it with notOwner.
func isForOwner(r *transport.Request) bool { return r.Sender != 0 }

const notOwner = transport.NotCached

// noOrigin is the text with which a member without a Loader tells another one that it lacks a key.
const noOrigin = "no origin"

// describe fills in what a reply for a key says by itself.
func (g *Group) describe(hash uint64, key string, resp *transport.Response, x *exchange) {
	x.code, x.version = resp.Code, resp.Version
	x.noOrigin, x.hasLoader = resp.Text == noOrigin, g.cfg.Load != nil
	hasVersion := resp.Code == transport.OK || (resp.Code == transport.NotFound && resp.Version > 0)
	x.outdated = hasVersion && !g.keyState.Accepts(hash, key, resp.Version)
}

// accepts reports whether the step after a reply for a key is to accept it.
func (g *Group) accepts(hash uint64, key string, resp *transport.Response) bool {
	var x exchange
	g.describe(hash, key, resp, &x)
	return nextStep(&x) == accept
}
