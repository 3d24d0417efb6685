package origin

import (
	"sync/atomic"
	"time"
)

// answersFor is for how long an answer shows that the origin is up. It is short, because an origin
// that hangs ends no call.
const answersFor = time.Second

// lastCall is how a call of a Loader has ended.
type lastCall struct {
	at     time.Time
	failed bool
}

// health has the last call of a Loader that has ended.
type health struct{ last atomic.Pointer[lastCall] }

// Answers reports whether the last call of the Loader has brought an answer, a moment ago. o may be
// nil.
func (o *Origin) Answers() bool {
	c := o.lastCall()
	return !c.failed && time.Since(c.at) < answersFor
}

// Fails reports whether the last call of the Loader has failed. o may be nil.
func (o *Origin) Fails() bool { return o.lastCall().failed }

func (o *Origin) lastCall() lastCall {
	if o == nil || o.health.last.Load() == nil {
		return lastCall{}
	}
	return *o.health.last.Load()
}
