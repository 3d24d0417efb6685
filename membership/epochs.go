package membership

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

// These limits keep the epochs below 2 MB, whatever a faulty member makes up.
const (
	maxEpochs         = 4096
	maxEpochNameBytes = 255
)

// RaiseEpoch raises the named epoch, a cluster-wide counter, to the given value. An epoch never
// decreases, so a lower or equal value has no effect. The new value usually reaches all members in
// less than a second, and an unreachable member gets it when it reconnects.
//
// RaiseEpoch fails if c is closed ([ErrClosed]), if name is longer than 255 bytes, if epoch is 0,
// or if the cluster already has 4,096 other epochs.
func (c *Cluster) RaiseEpoch(name string, epoch uint64) error {
	var err error
	if closed := c.whileOpen(func() { err = c.epochs.raise(name, epoch) }); closed != nil {
		return closed
	}
	return callError(fmt.Sprintf("raise epoch %q", name), err)
}

// Epoch returns the highest value of the named epoch that this member has seen, or 0 if it has seen
// none.
func (c *Cluster) Epoch(name string) uint64 {
	c.epochs.mu.Lock()
	defer c.epochs.mu.Unlock()
	return c.epochs.numbers[name]
}

// epochLoop calls OnEpoch for each epoch that has grown, until Close.
func (c *Cluster) epochLoop() {
	for c.await(c.epochs.wake) {
		grown := c.epochs.takeGrown()
		for _, name := range slices.Sorted(maps.Keys(grown)) {
			if c.ctx.Err() != nil {
				return
			}
			c.cfg.OnEpoch(name, grown[name])
		}
	}
}

// epochs holds named numbers that only grow.
type epochs struct {
	// wake has an element if an epoch has grown since the last takeGrown.
	wake chan struct{}

	broadcasts *broadcasts // tells the others about growth

	mu      sync.Mutex // guards the fields below
	numbers map[string]uint64
	grown   map[string]uint64 // since the last takeGrown
}

func newEpochs(broadcasts *broadcasts) *epochs {
	return &epochs{
		wake: make(chan struct{}, 1), broadcasts: broadcasts, numbers: make(map[string]uint64), grown: make(map[string]uint64),
	}
}

// raise raises an epoch and tells the others, unless it is that high already.
func (e *epochs) raise(name string, number uint64) error {
	switch {
	case len(name) > maxEpochNameBytes:
		return fmt.Errorf("the name of the epoch (a cluster-wide counter) is %d bytes long, the limit is %d", len(name), maxEpochNameBytes)
	case number == 0:
		return errors.New("an epoch (a cluster-wide counter) must be at least 1, got 0")
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	last, known := e.numbers[name]
	if !known && len(e.numbers) >= maxEpochs {
		return fmt.Errorf("too many epochs (cluster-wide counters): the limit is %d", maxEpochs)
	}
	if number <= last {
		return nil
	}
	e.numbers[name], e.grown[name] = number, number
	news := &pb.News{Epochs: []*pb.Epoch{{Name: []byte(name), Number: number}}}
	// Still under mu, or an older value could replace a newer one in the queue.
	e.broadcasts.add("epoch "+name, news)
	signal(e.wake)
	return nil
}

func (e *epochs) takeGrown() map[string]uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	grown := e.grown
	e.grown = make(map[string]uint64)
	return grown
}

// encode returns all epochs as a News message. It is empty if there are none.
func (e *epochs) encode() []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := make([]*pb.Epoch, 0, len(e.numbers))
	for name, number := range e.numbers {
		all = append(all, &pb.Epoch{Name: []byte(name), Number: number})
	}
	return encodeNews(&pb.News{Epochs: all})
}

// merge raises epochs to the values of another member. It returns the first error.
func (e *epochs) merge(others []*pb.Epoch) error {
	var first error
	for _, epoch := range others {
		first = cmp.Or(first, e.raise(string(epoch.GetName()), epoch.GetNumber()))
	}
	return first
}
