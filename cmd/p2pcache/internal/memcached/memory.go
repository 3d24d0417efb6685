package memcached

import "sync/atomic"

// budget limits memory in bytes. Nobody waits for it, so clients cannot block each other.
type budget struct{ free atomic.Int64 }

// take reports whether there was enough left. If so, the caller must call giveBack.
func (b *budget) take(bytes int) bool { return b.extend(0, bytes) }

// extend takes more bytes for a caller that holds some. If there are not enough, it gives back the
// held ones in the same step. So of two values that compete for the rest, only one is refused.
func (b *budget) extend(held, more int) bool {
	for {
		free := b.free.Load()
		left, ok := free-int64(more), free >= int64(more)
		if !ok {
			left = free + int64(held)
		}
		if b.free.CompareAndSwap(free, left) {
			return ok
		}
	}
}

// charge takes bytes that are in use already, even if there are not enough left.
func (b *budget) charge(bytes int) { b.free.Add(-int64(bytes)) }

func (b *budget) giveBack(bytes int) { b.free.Add(int64(bytes)) }

const (
	// minLeaving is the smallest budget for the values of gets, in bytes.
	minLeaving = 16 << 20

	// usualMaxValue is the length of the longest value that memcached takes by default. A batch has
	// so few keys that values of this length fit into the budget, whatever length was expected.
	usualMaxValue = 1 << 20

	// expectedDecay is the divisor by which the expected length falls after a batch of shorter
	// values.
	expectedDecay = 4
)

// leavingValues limits the memory of the values that gets of several keys have fetched and not yet
// written. The length of a value is unknown until it is fetched. So a get fetches its keys in
// batches, whose sizes follow from the lengths of recent values. It is safe for concurrent use.
type leavingValues struct {
	budget
	maxBatch int          // in keys
	expected atomic.Int64 // the length of the longest recent value in bytes, at least 1
}

func newLeavingValues(bytes int64, maxValueBytes int) *leavingValues {
	l := &leavingValues{maxBatch: int(max(1, bytes/usualMaxValue))}
	l.free.Store(bytes)
	l.expected.Store(int64(maxValueBytes))
	return l
}

// reserve returns how many of some keys the next batch has, and how many bytes it has taken for
// them. longest is the length of the longest value that the get has had. A batch leaves half of the
// free memory to others. If there is none, the batch has one key, like a get of a single key.
func (l *leavingValues) reserve(keys, longest int) (batch, bytes int) {
	each := max(l.expected.Load(), int64(longest))
	batch = int(max(1, min(int64(min(keys, l.maxBatch)), l.free.Load()/2/each)))
	bytes = batch * int(each)
	l.charge(bytes)
	return batch, bytes
}

// observe notes the length of the longest value in a batch.
func (l *leavingValues) observe(longest int) {
	l.expected.Store(max(1, int64(longest), l.expected.Load()/expectedDecay))
}
