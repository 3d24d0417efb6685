package order_test

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Concurrent writes of a key take turns without waiting for each other's propagation.
func TestOwnerSerializesWritesButNotTheirPropagation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writes = 100
		writer, owner := pair(t)
		owner.tell = func(context.Context, message.Propagation) error { time.Sleep(time.Second); return nil }
		var returned sync.Map
		var all sync.WaitGroup
		began := time.Now()
		for i := range writes {
			all.Go(func() {
				item := []*member{writer, owner}[i%2].must(t, increment())
				if _, twice := returned.Swap(string(item.Data), true); twice {
					t.Errorf("two increments return %s", item.Data)
				}
			})
		}
		all.Wait()
		if owner.holds(t, strconv.Itoa(writes)); time.Since(began) != time.Second {
			t.Errorf("they took %v", time.Since(began))
		}
	})
}

func TestOwnerRepliesOfSmallGroupTakeLittleMemory(t *testing.T) {
	liveHeap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		const maxBytes = 1 << 20
		writer, owner := newMember(t, "writer"), newMember(t, "owner")
		writer.owner = owner
		if err := owner.store.Cache.Resize(maxBytes); err != nil {
			t.Fatal(err)
		}
		before := liveHeap()
		for range 8000 {
			writer.must(t, message.Change{Op: message.Remove})
			owner.set(func() { owner.told = nil })
		}
		time.Sleep(patience) // until the timers of the writes are gone
		if taken := liveHeap() - before; taken > maxBytes {
			t.Errorf("the writes of one key have left %d KiB", taken>>10)
		}
		runtime.KeepAlive(owner)
	})
}

func TestOwnerTouchKeepsCASAndRaisesVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		first := writer.must(t, set("v"))
		last := first
		for range 3 {
			time.Sleep(time.Minute)
			touched := writer.must(t, message.Change{Op: message.Touch, TTL: time.Hour})
			if touched.CAS() != first.CAS() || touched.Version <= last.Version || touched.TTL != time.Hour {
				t.Errorf("%+v became %+v", last, touched)
			}
			last = touched
		}
		swapped := writer.must(t, message.Change{Op: message.Put, Data: []byte("new"), CAS: first.CAS()})
		if owner.holds(t, "new"); swapped.CAS() <= last.Version {
			t.Errorf("%+v became %+v", last, swapped)
		}
	})
}

func TestOwnerPropagatesDeleteOfMissingKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner := newMember(t, "owner")
		_, err := owner.write(t.Context(), key, &message.Change{Op: message.Delete})
		if refused, ok := errors.AsType[*message.Refusal](err); !ok || refused.Code != transport.NotFound || len(owner.told) != 1 {
			t.Errorf("%d writes are told, and the error is %v", len(owner.told), err)
		}
	})
}

func TestOwnerPropagatesWriteAfterCallerCancels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, told := newMember(t, "owner"), make(chan string)
		owner.tell = func(ctx context.Context, r message.Propagation) error {
			if task.Sleep(ctx, time.Second) {
				told <- string(r.Data)
			}
			return ctx.Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		c := set("value")
		if item, err := owner.write(ctx, key, &c); !errors.Is(err, context.DeadlineExceeded) || item.Version == 0 {
			t.Errorf("got %+v, %v", item, err)
		}
		copy(c.Data, "XXXXX") // the caller reuses its buffer
		if got := <-told; got != "value" {
			t.Errorf("the others are told %q", got)
		}
	})
}

func TestOwnerPutsARemovalOfManyKeysBetweenTwoWrites(t *testing.T) {
	for _, prefix := range []string{"", "user/"} {
		synctest.Test(t, func(t *testing.T) {
			writer, owner := pair(t)
			writer.must(t, set("41"))
			version := owner.store.KeyState.Holds.Add("", prefix, 7) + 2
			var held sync.WaitGroup
			held.Go(func() { writer.must(t, increment()) })
			time.Sleep(time.Second)
			owner.store.KeyState.Holds.Release(prefix, 8, true) // of another removal
			synctest.Wait()
			owner.holds(t, "41")

			owner.store.Clock.Observe(version)
			remove := func() {
				if prefix == "" {
					owner.store.Purge(version)
				} else if _, err := owner.store.RemovePrefix(t.Context(), prefix, version); err != nil {
					t.Error(err)
				}
			}
			remove()
			owner.store.KeyState.Holds.Release(prefix, 7, true)
			held.Wait()
			remove() // it is repeated
			owner.holds(t, "1")
		})
	}
}

func TestOwnerHoldSparesOtherKeysAndEndsWithRemover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		began := time.Now()
		owner.store.KeyState.Holds.Add("", "session/", 1)
		if writer.must(t, increment()); time.Since(began) > 0 {
			t.Errorf("a write of another key took %v", time.Since(began))
		}
		owner.store.KeyState.Holds.Add("", "user/", 2)
		if writer.must(t, increment()); time.Since(began) != 5*time.Second {
			t.Errorf("a write that was held back took %v", time.Since(began))
		}
		owner.holds(t, "2")
	})
}

func TestOwnerKeepsWaitingWritesInOrderWithoutGoroutines(t *testing.T) {
	for name, test := range map[string]struct {
		wait time.Duration
		want transport.Code
		held string
	}{"released": {time.Second, transport.OK, "99"}, "expired": {3 * time.Second, message.NotNow, ""}} {
		synctest.Test(t, func(t *testing.T) {
			const writes = 100
			owner, answers := newMember(t, "owner"), make(replies, writes)
			owner.mustTell = func() bool { return false } // else workers answer, in any order
			clock := owner.node.Clock()
			owner.store.KeyState.Holds.Add("", "", 1)
			goroutines := runtime.NumGoroutine()
			for i := range writes {
				op := []message.Op{message.Set, message.Put}[i%2]
				c := message.Change{Op: op, Data: []byte(strconv.Itoa(i))}
				request := message.Write{Key: key, Change: c, At: time.Now(), ID: message.NewID(), Expires: clock + uint64(2*time.Second)}
				if !owner.Start(&request, answers) {
					t.Fatalf("%s: write %d needs Serve", name, i)
				}
			}
			if more := runtime.NumGoroutine() - goroutines; more > 0 || len(answers) > 0 {
				t.Errorf("%s: %d more goroutines, and %d answers", name, more, len(answers))
			}
			time.Sleep(test.wait)
			owner.store.KeyState.Holds.Release("", 1, true)
			var last uint64
			for range writes {
				got := <-answers
				if got.Code != test.want || got.Version < last {
					t.Fatalf("%s: got %s %q, with the version %d after %d", name, got.Code, got.Text, got.Version, last)
				}
				last = got.Version
			}
			owner.holds(t, test.held)
		})
	}
}

// Refusals, and updates of an item that is not sure, go on with a goroutine.
func TestOwnerChainsQueuedUpdatesInOrder(t *testing.T) {
	for _, flags := range []uint32{0, unsure} {
		synctest.Test(t, func(t *testing.T) {
			owner, answers := newMember(t, "owner"), make(replies, 6)
			owner.mustTell = func() bool { return false }
			clock := owner.node.Clock()
			owner.store.KeyState.Holds.Add("", "", 1)
			goroutines := runtime.NumGoroutine()
			for i, op := range []message.Op{message.Add, message.Append, message.Add, message.Prepend, message.Add, message.Append} {
				c := message.Change{Op: op, Data: []byte(strconv.Itoa(i)), Flags: flags}
				request := message.Write{Key: key, Change: c, At: time.Now(), ID: message.NewID(), Expires: clock + uint64(time.Minute)}
				if !owner.Start(&request, answers) {
					t.Fatalf("update %d needs Serve", i)
				}
			}
			if more := runtime.NumGoroutine() - goroutines; more > 0 {
				t.Errorf("%d more goroutines", more)
			}
			owner.store.KeyState.Holds.Release("", 1, true)
			codes := make(map[transport.Code]int)
			for range cap(answers) {
				codes[(<-answers).Code]++
			}
			if codes[transport.OK] != 4 || codes[transport.Exists] != 2 {
				t.Errorf("with the flags %d, the answers are %v", flags, codes)
			}
			owner.holds(t, "3015")
		})
	}
}

// open is a Set that was started.
type open struct {
	replies
	transport.Canceler
	request *message.Write
}

func (o *open) OnCancel(c transport.Canceler) { o.Canceler = c }

func (m *member) start(t *testing.T, value string) *open {
	t.Helper()
	return m.startChange(t, set(value))
}

func (m *member) startChange(t *testing.T, c message.Change) *open {
	t.Helper()
	clock := m.node.Clock()
	request := &message.Write{Key: key, Change: c, At: time.Now(), ID: message.NewID(), Expires: clock + uint64(time.Minute)}
	o := &open{replies: make(replies, 1), request: request}
	if !m.Start(o.request, o) {
		t.Fatal("the write needs Serve")
	}
	return o
}

func TestOwnerEndsAWaitingWriteWhenItIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, began := newMember(t, "owner"), time.Now()
		owner.store.KeyState.Holds.Add("", "", 1)
		held, kept, inLine := owner.start(t, "held"), owner.start(t, "kept"), owner.start(t, "in line")
		for _, o := range []*open{inLine, held} {
			o.Cancel()
			if got := <-o.replies; got.Code != message.NotNow || time.Since(began) > 0 {
				t.Errorf("%s: %s after %v", o.request.Data, got.Code, time.Since(began))
			}
		}
		owner.store.KeyState.Holds.Release("", 1, true)
		<-kept.replies
		kept.Cancel() // too late
		owner.holds(t, "kept")
	})
}

func TestOwnerWaitsForNoOtherMemberForACancelledUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, began := newMember(t, "owner"), time.Now()
		<-owner.startChange(t, message.Change{Op: message.Put, Data: []byte("kept"), Flags: unsure}).replies
		o := owner.startChange(t, message.Change{Op: message.Append, Data: []byte("!")})
		synctest.Wait()
		o.Cancel()
		if got := <-o.replies; got.Code == transport.OK || time.Since(began) > 0 {
			t.Errorf("%s after %v", got.Code, time.Since(began))
		}
		owner.holds(t, "kept")
	})
}

func TestOwnerEndsOnlyTheResumedWriteThatPanics(t *testing.T) {
	for value, kept := range map[string]transport.Code{
		"panics when it is resumed": transport.Internal,
		"panics when it is told":    transport.Internal,
		"panics in its reply":       transport.OK,
	} {
		synctest.Test(t, func(t *testing.T) {
			owner := newMember(t, "owner")
			owner.mustTell = func() bool {
				if item, _ := owner.item(key); string(item.Data) == "panics when it is resumed" {
					panic("a bug")
				}
				return value != "panics in its reply" // so that the replies keep their order
			}
			owner.tell = func(_ context.Context, r message.Propagation) error {
				if string(r.Data) == "panics when it is told" {
					panic("a bug")
				}
				return nil
			}
			var panicked atomic.Bool
			owner.lend = func() {
				if value == "panics in its reply" && !panicked.Swap(true) {
					panic("a bug")
				}
			}
			owner.store.KeyState.Holds.Add("", "", 1) // its end resumes the writes on the goroutine of a timer
			first, next := owner.start(t, value), owner.start(t, "next")
			if a, b := <-first.replies, <-next.replies; a.Code != transport.Internal || b.Code != transport.OK {
				t.Errorf("%s: %s, and %s for the next write", value, a.Code, b.Code)
			}
			first.request.Repeated = true
			reply := owner.Serve(t.Context(), first.request)
			if got := reply.Encode(); got.Code != kept {
				t.Errorf("%s: a repetition gets %s, want %s", value, got.Code, kept)
			}
			owner.holds(t, "next")
		})
	}
}
