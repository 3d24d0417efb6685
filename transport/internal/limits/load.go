package limits

import (
	"container/list"
	"context"
	"runtime"
	"time"
)

// shortLoad is the length in bytes up to which a load does not wait for long values.
const shortLoad = 1 << 20

// Load is the memory of a value that is being read from an origin. Its methods may be called
// concurrently.
//
// The oldest Load never waits. So loads that hold some memory and need more cannot block each
// other, and neither can the requests that wait for them.
type Load struct {
	budget *Transit

	// The budget's lock guards these.
	at           *list.Element // in budget.loads; nil if it neither holds nor wants memory
	held, wanted int           // in bytes
	granted      chan struct{} // closed when the wait for wanted ends; nil if there is no wait
}

// NewLoad returns a Load that holds no memory yet.
func (b *Transit) NewLoad() *Load { return &Load{budget: b} }

// Reserve waits until the Load holds so many bytes in all. It fails with ErrNoRoom if ctx ends, or
// if only a quarter of its time is left. The rest is needed to read the value.
func (l *Load) Reserve(ctx context.Context, bytes int) error {
	granted := l.want(bytes)
	if granted == nil {
		return nil
	}
	late, tick := time.After(patience(ctx, time.Hour)), time.Tick(transitCheck)
	for {
		select {
		case <-granted:
			if bytes > max(l.budget.max, minTransit)/2 {
				// What it has waited for is garbage now. The collector would start only after this
				// value is allocated, and by then the process may be over its limit.
				runtime.GC()
			}
			return nil
		case <-tick:
			l.budget.closeSlowest()
			continue
		case <-late:
		case <-ctx.Done():
		}
		return ErrNoRoom
	}
}

// patience returns how long a wait for memory may take: three quarters of the time that ctx has
// left, but no longer than most.
func patience(ctx context.Context, most time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(most, time.Until(end)/4*3)
	}
	return most
}

// want asks for memory. It returns nil if the Load has it, and else a channel to wait for.
func (l *Load) want(bytes int) <-chan struct{} {
	b := l.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if bytes <= l.held {
		return nil
	}
	if l.at == nil {
		l.at = b.loads.PushBack(l)
	}
	if l.wanted = max(l.wanted, bytes); l.fitsLocked() {
		l.grantLocked()
	} else if l.granted == nil {
		l.granted = make(chan struct{})
	}
	return l.granted
}

// fitsLocked reports whether there is room for what the Load wants. Short values have a quarter of
// the budget beyond what long ones can take.
func (l *Load) fitsLocked() bool {
	b := l.budget
	oldest := b.loads.Front().Value.(*Load)
	loading := b.loading + l.wanted - l.held
	switch {
	case l == oldest:
		return true
	case l.wanted <= shortLoad:
		return loading-max(0, oldest.held-b.max) <= b.max+b.max/4
	}
	return b.reservedLocked()-b.expected+loading <= b.max
}

func (l *Load) grantLocked() {
	l.budget.loading += l.wanted - l.held
	if l.held = l.wanted; l.granted != nil {
		close(l.granted)
		l.granted = nil
	}
}

// Release returns the memory, and ends a wait for more. The Load may be used again.
func (l *Load) Release() {
	b := l.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if l.at == nil {
		return
	}
	if l.held > shortLoad {
		b.workEnded = time.Now()
	}
	b.loads.Remove(l.at)
	l.at, l.wanted = nil, 0
	l.grantLocked()
	b.admitLoadsLocked()
	b.admitWaitingLocked()
}

// admitLoadsLocked admits the waiting loads that fit by now.
func (b *Transit) admitLoadsLocked() {
	for at := b.loads.Front(); at != nil; at = at.Next() {
		if l := at.Value.(*Load); l.granted != nil && l.fitsLocked() {
			l.grantLocked()
		}
	}
}

// wantedByLoadsLocked returns for how many bytes loads wait.
func (b *Transit) wantedByLoadsLocked() (bytes int) {
	for at := b.loads.Front(); at != nil; at = at.Next() {
		l := at.Value.(*Load)
		bytes += l.wanted - l.held
	}
	return bytes
}

// makesProgress reports whether the load or the write of a long value has ended lately.
func (b *Transit) makesProgress() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Since(b.workEnded) < transitWait
}
