package membership

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

// A probe is a request for an acknowledgement that belongs to no round. memberlist's Ping cannot
// replace it: its answer does not identify the process, and it would race with probeWatcher.
const (
	probeRound    = math.MaxUint64
	probeAttempts = 3
)

// Probe reports whether the member with the given name and [Member.Boot] answers by gossip. It
// waits for at most three times [Profile.ProbeTimeout], and returns false if ctx ends or c is
// closed. The outcome does not affect failure detection.
func (c *Cluster) Probe(ctx context.Context, name string, boot uint64) bool {
	m, known := c.table.member(name)
	if !known {
		return false
	}
	p := &probe{name: name, boot: boot, answered: make(chan struct{}, 1)}
	c.probes.waiting.Store(p, nil)
	defer c.probes.waiting.Delete(p)
	for range probeAttempts {
		c.requestAck(m, probeRound)
		select {
		case <-p.answered:
			return true
		case <-ctx.Done():
			return false
		case <-c.ctx.Done():
			return false
		case <-time.After(c.cfg.Profile.ProbeTimeout):
		}
	}
	return false
}

// probe is a running call of Cluster.Probe.
type probe struct {
	name     string
	boot     uint64
	answered chan struct{}
}

// probes has the running calls of Cluster.Probe. The zero value is empty.
type probes struct {
	waiting sync.Map // its keys are of the type *probe
}

// handleAck ends the probes that an acknowledgement answers.
func (ps *probes) handleAck(ack *pb.Answer) {
	if ack.GetNumber() != probeRound {
		return
	}
	for key := range ps.waiting.Range {
		if p := key.(*probe); p.name == string(ack.GetName()) && p.boot == ack.GetBoot() {
			signal(p.answered)
		}
	}
}
