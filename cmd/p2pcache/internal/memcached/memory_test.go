package memcached_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

const (
	stored      = "STORED\r\n"
	tooLarge    = "SERVER_ERROR object too large for cache\r\n"
	outOfMemory = "SERVER_ERROR out of memory storing object\r\n"
)

// oneMiB has memory for one arriving value of the greatest length.
var oneMiB = memcached.Config{MaxValueBytes: 1 << 20, MaxArriving: 1 << 20}

// data returns a value of a length with its line end.
func data(length int) string { return strings.Repeat("x", length) + "\r\n" }

func TestNothingFollowsAWriteThatFailed(t *testing.T) {
	for _, command := range []string{"get", "gat 0"} {
		for _, length := range []int{10_000, 100_000} { // copied behind other replies, or not
			synctest.Test(t, func(t *testing.T) {
				p, stop := startPiped(memcached.Config{})
				defer stop()
				c := p.dial(t)
				c.wants(fmt.Sprintf("set a 0 0 %d\r\n%s", length, data(length)), stored)
				io.WriteString(c, command+strings.Repeat(" a", 100)+"\r\nquit\r\n")
				time.Sleep(30 * time.Second)
				if got, _ := io.ReadAll(c); len(got) > 0 {
					t.Errorf("%s of %d bytes: after a write timed out, the client got %.30q", command, length, got)
				}
			})
		}
	}
}

// refusingCache refuses long values, as a small group or a busy owner does.
type refusingCache struct {
	*cache
	err error
}

func (c refusingCache) Update(ctx context.Context, key string, u node.Update) (node.Item, error) {
	if len(u.Data) > 100 {
		return node.Item{}, c.err
	}
	return c.cache.Update(ctx, key, u)
}

func (c refusingCache) UpdateMany(ctx context.Context, updates []node.KeyUpdate) {
	updateEach(ctx, c, updates)
}

func TestARefusedSetRemovesTheOldValue(t *testing.T) {
	const length = 200_000
	for reason, refusal := range map[string]struct {
		cfg   func() memcached.Config
		other int // bytes of another value that have arrived
		reply string
	}{
		"max-value": {func() memcached.Config { return memcached.Config{MaxValueBytes: 100} }, 0, tooLarge},
		"memory":    {func() memcached.Config { return oneMiB }, 1_000_000, outOfMemory},
		"the group": {func() memcached.Config {
			return memcached.Config{Cache: refusingCache{newCache(), node.ErrTooLarge}}
		}, 0, tooLarge},
		"the owner": {func() memcached.Config {
			return memcached.Config{Cache: refusingCache{newCache(), node.ErrOverloaded}}
		}, 0, "SERVER_ERROR overloaded; retry later\r\n"},
	} {
		for command, removes := range map[string]bool{
			"set a 0 0 %d": true, "set a 0 0 %d noreply": true, "ms a %d": true, "ms YQ== %d b q": true,
			"ms a %d MR": true, "ms a %d MA": true, "ms a %d C1": true, "ms a %d C7": false, "ms a %d ME": false,
			"add a 0 0 %d": false, "replace a 0 0 %d": false, "append a 0 0 %d": false, "cas a 0 0 %d 1": false,
		} {
			synctest.Test(t, func(t *testing.T) {
				p, stop := startPiped(refusal.cfg())
				defer stop()
				c, other := p.dial(t), p.dial(t)
				defer other.Close()
				c.wants("set a 0 0 3\r\nold\r\n", stored)
				io.WriteString(other, "set b 0 0 1048576\r\n"+strings.Repeat("x", refusal.other))
				synctest.Wait()
				io.WriteString(c, fmt.Sprintf(command, length)+"\r\n"+data(length))
				if !strings.HasSuffix(command, "noreply") {
					c.wants("", refusal.reply)
				}
				if got := c.ask("get a"); (got == "END\r\n") != removes {
					t.Errorf("%q was refused by %s, and then get returned %q", command, reason, got)
				}
			})
		}
	}
}

func TestAnAnnouncedValueTakesNoMemoryAndNoTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(oneMiB)
		defer stop()
		c, silent := p.dial(t), p.dial(t)
		began := time.Now()
		io.WriteString(silent, "set b 0 0 1048576\r\n")
		synctest.Wait()
		c.wants("set a 0 0 1048576\r\n"+data(1<<20), stored)
		if _, err := silent.Read(make([]byte, 1)); err != io.EOF || time.Since(began) > 11*time.Second {
			t.Errorf("the silent client got %v after %v, want the end within 11s", err, time.Since(began))
		}
	})
}

func TestOneOfTwoMemoryFillingValuesIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(oneMiB)
		defer stop()
		first, second := p.dial(t), p.dial(t)
		half := strings.Repeat("x", 500_000)
		io.WriteString(first, "set a 0 0 1000000\r\n"+half)
		io.WriteString(second, "set b 0 0 1000000\r\n"+half)
		io.WriteString(first, half[:200_000]) // it is refused here, and must not keep its memory
		synctest.Wait()
		second.wants(half+"\r\n", stored)
		first.wants(half[200_000:]+"\r\n", outOfMemory)
		first.wants("set a 0 0 1048576\r\n"+data(1<<20), stored)
	})
}

// originCache has a value for each key, whose length is the number in the key.
type originCache struct {
	*cache
	zeros   []byte
	batches chan int // the bytes of each
}

func newOriginCache() originCache {
	return originCache{newCache(), make([]byte, 4<<20), make(chan int, 1000)}
}

func (c originCache) GetItems(_ context.Context, keys []string) (map[string]node.Item, error) {
	items, bytes := map[string]node.Item{}, 0
	for _, key := range keys {
		var length int
		fmt.Sscanf(key, "%d-", &length)
		items[key] = node.Item{Data: c.zeros[:length]}
		bytes += length
	}
	c.batches <- bytes
	return items, nil
}

// keysOf returns n keys of an originCache, each behind a space.
func keysOf(n, length int) string {
	var keys strings.Builder
	for i := range n {
		fmt.Fprintf(&keys, " %d-%d", length, i)
	}
	return keys.String()
}

func TestMultiGetStaysWithinMemoryBudget(t *testing.T) {
	const memory = 16 << 20
	for what, keys := range map[string]string{
		"long values": keysOf(20, 4<<20), "long values behind short ones": keysOf(200, 10) + keysOf(60, 1<<20),
	} {
		origin := newOriginCache()
		p, stop := startPiped(memcached.Config{Cache: origin, MaxLeaving: memory})
		c := p.dial(t)
		io.WriteString(c, "get"+keys+"\r\n")
		for key := range strings.FieldsSeq(keys) {
			var length int
			fmt.Sscanf(key, "%d-", &length)
			c.wants("", fmt.Sprintf("VALUE %s 0 %d\r\n", key, length))
			c.replies.Discard(length + len("\r\n"))
		}
		c.wants("", "END\r\n")
		stop()
		close(origin.batches)
		for bytes := range origin.batches {
			if bytes > memory {
				t.Errorf("%s: %d bytes were fetched at once, want at most %d", what, bytes, memory)
			}
		}
	}
}

func TestClientsThatDoNotReadShareTheMemoryForGets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const memory, clients, length = 16 << 20, 10, 1 << 20
		origin := newOriginCache()
		p, stop := startPiped(memcached.Config{Cache: origin, MaxLeaving: memory, MaxValueBytes: length})
		defer stop()
		for range clients {
			io.WriteString(p.dial(t), "get"+keysOf(100, length)+"\r\n")
			synctest.Wait()
		}
		fetched := 0
		for range clients { // none of them waits for another
			fetched += <-origin.batches
		}
		if most := memory + clients*length; fetched > most {
			t.Errorf("%d bytes wait for the clients, want at most %d", fetched, most)
		}
	})
}

func TestShortValuesAreFetchedInOneBatch(t *testing.T) {
	origin := newOriginCache()
	_, addr := start(t, memcached.Config{Cache: origin, MaxLeaving: 256 << 20})
	c := dial(t, addr)
	c.ask("get" + keysOf(200, 10))
	before := len(origin.batches)
	c.ask("get" + keysOf(200, 10))
	if batches := len(origin.batches) - before; batches != 1 {
		t.Errorf("%d batches, want 1", batches)
	}
}

func TestAHugeExpiryTimeIsVeryLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{})
		defer stop()
		c := p.dial(t)
		for _, seconds := range []string{"1800000000000", "9223372036854775807"} {
			c.wants("set a 0 "+seconds+" 1\r\nx\r\nmg a t\r\n", stored+"HD t3153600000\r\n")
			c.wants("ma n"+seconds+" N"+seconds+" t\r\n", "HD t3153600000\r\n")
		}
	})
}

// countingSlowCache takes a while for each update, and counts those that are running.
type countingSlowCache struct {
	*cache
	running *atomic.Int64
}

func (c countingSlowCache) Update(ctx context.Context, key string, u node.Update) (node.Item, error) {
	c.running.Add(1)
	defer c.running.Add(-1)
	time.Sleep(100 * time.Millisecond)
	return c.cache.Update(ctx, key, u)
}

func TestLargeValuesOfManyClientsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int64
		p, stop := startPiped(memcached.Config{Cache: countingSlowCache{newCache(), &running}})
		defer stop()
		var all sync.WaitGroup
		for range 40 {
			c := p.dial(t)
			all.Go(func() { c.wants("set a 0 0 200000\r\n"+data(200_000), stored) })
		}
		synctest.Wait()
		if n := running.Load(); n != 8 {
			t.Errorf("%d values are being written", n)
		}
		all.Wait()
	})
}

func TestStalledClientsLoseTheirTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{})
		defer stop()
		for range 8 {
			stalled := p.dial(t)
			defer stalled.Close()
			io.WriteString(stalled, "set b 0 0 200000\r\n"+strings.Repeat("x", 150_000))
		}
		began := time.Now()
		p.dial(t).wants("set a 0 0 200000\r\n"+data(200_000), stored)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the set took %v", took)
		}
	})
}
