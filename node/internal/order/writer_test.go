package order_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/transport"
)

// losing returns a link on which the first request fails with err. after says whether the owner
// gets it before. between runs before the next request.
func losing(after bool, err error, between func()) link {
	first := true
	return func(_ context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
		if !first {
			return deliver(), nil
		}
		if first = false; after {
			deliver()
		}
		between()
		return transport.Response{}, err
	}
}

func TestWriteAppliesOnceDespiteLostRequestOrReply(t *testing.T) {
	for _, delivered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			writer, owner := pair(t)
			writer.link = losing(delivered, io.EOF, func() {})
			if item := writer.must(t, increment()); string(item.Data) != "1" {
				t.Errorf("the increment returns %q", item.Data)
			}
			owner.holds(t, "1")
		})
	}
}

// This holds even if the key has moved.
func TestWriteSurvivesRetryOfEarlierSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		writer.link = losing(true, io.EOF, func() {
			owner.must(t, set("later"))
			owner.refuse = &message.Refusal{Code: message.NotOwner}
		})
		writer.must(t, set("first"))
		owner.holds(t, "later")
	})
}

func TestWriteRequestKeepsItsRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		next := newMember(t, "next")
		owner.refuse = &message.Refusal{Code: message.NotOwner}
		var again func() transport.Response
		writer.link = func(_ context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
			again, writer.owner, writer.link = deliver, next, direct
			return deliver(), nil
		}
		writer.must(t, increment())
		owner.refuse = nil // the key comes back, and a copy of the request arrives
		again()
		owner.holds(t, "")
		next.holds(t, "1")
	})
}

func TestWriteFailsOverOnlyIfNotDelivered(t *testing.T) {
	for name, test := range map[string]struct {
		err  error
		want string // at the next owner
	}{
		"not sent":  {fmt.Errorf("%w: %w", transport.ErrNotSent, transport.ErrClosed), "1"},
		"no answer": {transport.ErrClosed, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				writer, owner := pair(t)
				next := newMember(t, "next")
				var late func() transport.Response
				writer.link = func(_ context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
					late, writer.owner, writer.link = deliver, next, direct
					return transport.Response{}, test.err
				}
				c := increment()
				item, err := writer.write(t.Context(), key, &c)
				if next.holds(t, test.want); isUnknown(item, err) != (test.want == "") {
					t.Errorf("got %+v, %v", item, err)
				}
				if err != nil { // the request arrives after all
					late()
				}
				owner.holds(t, "")
			})
		})
	}
}

func TestWriteThatArrivesAfterItsDeadlineIsNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		time.Sleep(time.Hour)
		var late func() transport.Response
		writer.link = func(ctx context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
			late = deliver
			<-ctx.Done()
			return transport.Response{}, ctx.Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		c := set("given up")
		if _, err := writer.write(ctx, key, &c); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		owner.must(t, set("later"))
		late()
		owner.holds(t, "later")
	})
}

// The link's latency exceeds the first validity period of the write.
func TestWriteSucceedsOverSlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		writer.link = func(_ context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
			time.Sleep(2500 * time.Millisecond)
			return deliver(), nil
		}
		writer.must(t, increment())
		owner.holds(t, "1")
	})
}

func TestWriteIsNotRetriedIfPossiblyForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		other := newMember(t, "other")
		other.owner = owner
		writer.link = losing(true, io.EOF, func() {
			for range 20_000 {
				if _, err := other.write(t.Context(), "other", &message.Change{Op: message.Remove}); err != nil {
					t.Fatal(err)
				}
			}
		})
		c := increment()
		if item, err := writer.write(t.Context(), key, &c); !isUnknown(item, err) {
			t.Errorf("got %+v, %v", item, err)
		}
		owner.holds(t, "1")
		writer.must(t, increment()) // a new write is none that may be forgotten
	})
}

func TestWriteRetryIsRefusedByNewProcessAtAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, _ := pair(t)
		restarted := newMember(t, "owner")
		writer.link = func(_ context.Context, r *transport.Request, deliver func() transport.Response) (transport.Response, error) {
			if r.Change.Repeated {
				return restarted.serve(r), nil
			}
			deliver()
			return transport.Response{}, io.EOF
		}
		c := increment()
		if item, err := writer.write(t.Context(), key, &c); !isUnknown(item, err) {
			t.Errorf("got %+v, %v", item, err)
		}
		restarted.holds(t, "")
	})
}

func TestWriterGivesUpIfNobodyOrdersTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		owner.refuse = &message.Refusal{Code: message.NotNow, Text: "it is joining"}
		c, began := set("v"), time.Now()
		_, err := writer.write(t.Context(), key, &c)
		missed, ok := errors.AsType[*message.UnreachableError](err)
		if took := time.Since(began); !ok || !slices.Equal(missed.Members, []string{"owner"}) || took.Round(time.Second) != patience {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// constant is a Generator.
type constant string

func (c constant) Next() []byte { return []byte(c) }

func TestOwnerTurnsRemoveIntoGeneratedSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, "writer", func(cfg *order.Config) { cfg.Generator = constant("next") })
		m.must(t, set("1"))
		m.must(t, message.Change{Op: message.Remove})
		m.holds(t, "next")
	})
}

// flood has so many answers forgotten that none from before is left.
func flood(ctx context.Context, t *testing.T, writer *member) {
	t.Helper()
	for range 20_000 {
		if _, err := writer.write(ctx, "other", &message.Change{Op: message.Remove}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWriteRetryExpiringLateBlocksNoOtherWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		if err := owner.store.Cache.Resize(64 << 20); err != nil {
			t.Fatal(err)
		}
		writer.link = losing(false, io.EOF, func() {})
		writer.must(t, message.Change{Op: message.Set, Data: make([]byte, 4<<20)})
		began := time.Now()
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if flood(impatient, t, writer); time.Since(began) > 0 {
			t.Errorf("other writes have waited for %v", time.Since(began))
		}
		time.Sleep(time.Millisecond)
		made := 0
		for range 10 { // one may be in the slot of the large write
			writer.link = losing(false, io.EOF, func() {})
			if _, err := writer.write(t.Context(), key, new(set("small"))); err == nil {
				made++
			}
		}
		if owner.holds(t, "small"); made < 8 {
			t.Errorf("%d of 10 repeated writes were made", made)
		}
	})
}

func TestWriteArrivingLongAfterItsRetryIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writer, owner := pair(t)
		var late func() transport.Response
		writer.link = func(_ context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
			if late == nil {
				late = deliver
				return transport.Response{}, io.EOF
			}
			return deliver(), nil
		}
		writer.must(t, increment())
		flood(t.Context(), t, writer)
		late()
		owner.holds(t, "1")
	})
}

// Long replies to one client must not evict those to others.
func TestOwnerIsolatesStoredRepliesPerClient(t *testing.T) {
	owner, made := newMember(t, "owner"), 0
	update := func(id uint64, reply []byte) transport.Response {
		result := owner.ServeUpdate(t.Context(), &message.Update{Key: key, ID: id}, func() message.Result {
			made++
			return message.Result{Item: message.Item{Data: reply}}
		})
		return result.Encode()
	}
	update(1, []byte("41"))
	for id := range uint64(100) {
		update(2+id, make([]byte, 200<<10))
	}
	short, long := update(1, nil), update(2, nil)
	if made != 101 || string(short.Value) != "41" || long.Code != transport.Unreachable {
		t.Errorf("%d updates were made; the repetitions got %q and %v", made, short.Value, long.Code)
	}
}

func TestUnansweredWriteSaysWhyItHasFailed(t *testing.T) {
	for cause, want := range map[error]string{
		transport.ErrClosed:      "could not reach owner: the key's owner left the cluster before it responded",
		context.DeadlineExceeded: "could not reach owner: context deadline exceeded",
	} {
		synctest.Test(t, func(t *testing.T) {
			writer, _ := pair(t)
			writer.link = func(context.Context, *transport.Request, func() transport.Response) (transport.Response, error) {
				return transport.Response{}, cause
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			c := set("v")
			if _, err := writer.write(ctx, key, &c); err == nil || err.Error() != want {
				t.Errorf("got %q, want %q", err, want)
			}
		})
	}
}
