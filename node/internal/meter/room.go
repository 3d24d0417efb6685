package meter

import "sync"

// Room keeps the values in the reply to a GetMany within a limit. Call Enter
// before you get a value for the reply, so that no more values are in memory than fit. A nil
// *Room has room for everything. The methods may be called concurrently.
type Room struct {
	size *Sizes

	mu     sync.Mutex // guards following
	ended  sync.Cond  // of mu; a value has arrived, or there is none
	left   int        // bytes that are left for more values
	coming int        // values that are being got
	there  int        // values and errors that are in the reply
	bytes  int        // of the values in the reply
}

// NewRoom returns the room in an empty reply for so many bytes. size predicts the lengths of
// values.
func NewRoom(size *Sizes, bytes int) *Room {
	r := &Room{size: size, left: bytes}
	r.ended.L = &r.mu
	return r
}

// Enter waits until the reply has room for one more value of the expected length. It returns false
// if it is full. If it returns true, call Leave when the value has arrived. An empty reply has room
// for a value of any length.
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

// Leave notes the length of a value that was got after Enter. It is 0 if there is none.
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

// Take is Add for a value that may have no room. Then it returns false.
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

// Fit returns how many more values are expected to fit. In an empty reply, that is at least one.
func (r *Room) Fit() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bytes == 0 {
		return max(1, r.fitLocked())
	}
	return r.fitLocked()
}

// fitLocked predicts the length of further values from those that the group had lately and, if
// there are enough, from those in this reply.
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

	// roomGrowth bounds how many values are got at once if only the values in the reply say that
	// they are short: so many times as there are in the reply.
	roomGrowth = 4
)
