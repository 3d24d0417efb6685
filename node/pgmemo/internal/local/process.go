package local

import "sync/atomic"

// Process numbers the polls of all Caches of a process, in the order of their starts. A program may
// take a lock in one pool and read in another, so an answer to any connection counts for each
// Cache. Their databases are not compared: no connection string shows which ones are the same.
//
// The zero value is ready to use, and it is safe for concurrent use.
type Process struct {
	begun  atomic.Uint64 // the last poll that has begun
	needed atomic.Uint64 // the first poll that begins after the last answer of a database
}

// RequirePoll makes later hits wait for a poll that begins after the call. Call it after each
// response of a database, before the program can act on it.
func (p *Process) RequirePoll() { p.require(p.nextPoll()) }

func (p *Process) nextPoll() uint64 { return p.begun.Load() + 1 }

func (p *Process) require(poll uint64) {
	for {
		needed := p.needed.Load()
		if needed >= poll || p.needed.CompareAndSwap(needed, poll) {
			return
		}
	}
}
