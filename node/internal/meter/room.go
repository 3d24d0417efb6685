package meter

import "sync"

// Room limits the total size of the values in the reply to a GetMany. Call Enter before getting
// each value, so that no more values are in memory than fit. A nil *Room has no limit. The methods
// may be called concurrently.
type Room struct {
	size *Sizes

	mu     sync.Mutex // guards following
	ended  sync.Cond  // uses mu; signaled by Leave
	left   int        // bytes that are left for more values
	coming int        // values between Enter and Leave
	there  int        // values and errors that are in the reply
	bytes  int        // of the values in the reply
}

// NewRoom returns a Room for an empty reply with the given byte limit. size predicts value lengths.
func NewRoom(size *Sizes, bytes int) *Room {
	r := &Room{size: size, left: bytes}
	r.ended.L = &r.mu
	return r
}

// Enter waits until the reply has room for one more value of the expected length. It returns false
// if the reply is full. If it returns true, call Leave when the value has arrived. An empty reply
// has room for a value of any length.
func (r *Room) Enter() bool {
	if r == nil {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		fit := r.fitLocked()
		switch {
		case r.coming < fit, r.coming == 0 && r.bytes == 0:
			r.coming++
			return true
		case fit == 0:
			return false
		}
		r.ended.Wait()
	}
}

// Leave ends a successful Enter, and records the value's length, which is 0 if there is no value.
func (r *Room) Leave(length int) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.coming--
	r.addLocked(length)
	r.ended.Broadcast()
}

// Add notes a value that was put into the reply without Enter.
func (r *Room) Add(length int) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addLocked(length)
}

// Take is like Add, but adds nothing and returns false if the value does not fit.
func (r *Room) Take(length int) bool {
	if r == nil {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if length > r.left && r.bytes > 0 {
		return false
	}
	r.addLocked(length)
	return true
}

func (r *Room) addLocked(length int) {
	r.left -= length
	r.bytes += length
	r.there++
}

// Fit returns how many more values should fit, and at least 1 in an empty reply. r must not be nil.
func (r *Room) Fit() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bytes == 0 {
		return max(1, r.fitLocked())
	}
	return r.fitLocked()
}

// fitLocked returns how many more values should fit. It predicts their length from the group's
// recent values and, once the reply has enoughValues, from the values in the reply.
func (r *Room) fitLocked() int {
	expected, _ := r.size.Bytes()
	left := max(0, r.left)
	fit := left / max(1, expected)
	if r.there < enoughValues {
		return fit
	}
	return min(left/max(1, r.bytes/r.there), max(fit, roomGrowth*r.there))
}

const (
	// enoughValues is how many values must be in a reply before they predict the length of further
	// ones.
	enoughValues = 8

	// roomGrowth limits the values in flight to this multiple of the values in the reply, if only
	// the reply, and not the group's average, suggests that more would fit.
	roomGrowth = 4
)
