package authority

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// MaxMessageBytes is the maximum size of the argument of Node.Receive.
const MaxMessageBytes = 32 << 20

// maxQueued is how many messages wait for one process. Beyond it the oldest are lost, which the
// protocol tolerates.
const maxQueued = 64

// outbox has the messages that wait for the end of an earlier request to the same process.
type outbox struct {
	mu     sync.Mutex                   // guards following
	queues map[view.Peer][]view.Message // each has a goroutine
}

// send sends messages in the background, in order for each process.
func (n *Node) send(messages []view.Message) {
	o := &n.outbox
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range messages {
		queue, isSending := o.queues[m.To]
		if !isSending && !n.cfg.Tasks.Go(func() { n.sendQueued(m.To) }) {
			return
		}
		if o.queues == nil {
			o.queues = make(map[view.Peer][]view.Message)
		}
		o.queues[m.To] = append(queue[max(len(queue)-maxQueued, 0):], m)
	}
}

// take returns the messages for a process. If there are none, its goroutine must end.
func (o *outbox) take(to view.Peer) []view.Message {
	o.mu.Lock()
	defer o.mu.Unlock()
	queue := o.queues[to]
	o.queues[to] = nil
	if len(queue) == 0 {
		delete(o.queues, to)
	}
	return queue
}

func (n *Node) sendQueued(to view.Peer) {
	for queue := n.outbox.take(to); len(queue) > 0; queue = n.outbox.take(to) {
		data := encode(queue)
		ctx, cancel := context.WithTimeout(n.cfg.Context, n.cfg.Term+time.Duration(len(data))*time.Microsecond)
		answers, err := n.cfg.Send(ctx, to, data)
		cancel()
		if err == nil {
			n.lastReply.Note()
			_, _ = n.Receive(answers) // an answer is not answered, and a malformed one counts as lost
		}
	}
}

// Receive handles the messages of another process, and returns the answers to its greetings.
func (n *Node) Receive(data []byte) (answers []byte, err error) {
	var replies []view.Message
	for line := range bytes.Lines(data) {
		m, err := view.Decode(line)
		if err != nil {
			return nil, err
		}
		out := n.inputFor(func(now view.Time) {
			n.machine.Step(now, m)
			if m.Hello != nil {
				n.rewatchLocked(m.From)
			}
		})
		n.send(slices.DeleteFunc(out, func(next view.Message) bool {
			if next.IsAnswer() {
				replies = append(replies, next)
			}
			return next.IsAnswer()
		}))
	}
	return encode(replies), nil
}

func encode(messages []view.Message) (data []byte) {
	for _, m := range messages {
		data = append(append(data, m.Encode()...), '\n')
	}
	return data
}

// flushWait limits the wait of a member that has left for its last messages.
const flushWait = 100 * time.Millisecond

// await waits until all messages are sent. Otherwise the others could see this process exit before
// they learn of the view without it, and take that for a crash.
func (o *outbox) await(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushWait)
	defer cancel()
	for !o.isEmpty() && task.Sleep(ctx, time.Millisecond) {
	}
}

func (o *outbox) isEmpty() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.queues) == 0
}
