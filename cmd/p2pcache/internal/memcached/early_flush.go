package memcached

import "time"

// maxReplyDelay is how long finished replies wait for later commands of a pipeline. Commands that
// end sooner share one write.
const maxReplyDelay = 10 * time.Millisecond

// earlyFlush writes a connection's finished replies while its goroutine waits for the cache.
type earlyFlush struct {
	due   time.Time     // when the replies must be written; zero until they have to wait
	timer *time.Timer   // nil until it is needed
	done  chan struct{} // receives a value when the timer's flush has ended
}

// awaitCache runs call, and writes the finished replies meanwhile once they are due. Another
// goroutine may do that, so call must not use the connection or its buffers.
func (c *conn) awaitCache(call func()) {
	if len(c.out) == 0 {
		call()
		return
	}
	now := time.Now()
	if c.early.due.IsZero() {
		c.early.due = now.Add(maxReplyDelay)
	}
	if !now.Before(c.early.due) {
		_ = c.flush() // an error ends the connection
		call()
		return
	}
	c.flushAfter(c.early.due.Sub(now))
	call()
	if !c.early.timer.Stop() {
		<-c.early.done
	}
}

// flushAfter starts the timer.
func (c *conn) flushAfter(delay time.Duration) {
	if c.early.timer != nil {
		c.early.timer.Reset(delay)
		return
	}
	c.early.done = make(chan struct{}, 1)
	c.early.timer = time.AfterFunc(delay, func() {
		_ = c.flush() // an error ends the connection
		c.early.done <- struct{}{}
	})
}
