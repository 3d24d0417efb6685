package transport_test

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

func TestViewReachesTheHandler(t *testing.T) {
	h := &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
		return transport.Response{Items: make([]transport.Response, len(r.Keys))}
	}}
	h.limit = 1 << 20
	addr := serve(t, transport.ServerConfig{Handler: h, Key: []byte(exitKey)})
	large := make([]byte, transport.MinCutValue)
	for _, isPlain := range []bool{false, true} {
		c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte(exitKey), Plain: isPlain})
		for i, r := range []transport.Request{
			{Op: transport.GetMany, Keys: []string{"a", "b"}, CachedOnly: true},
			{Op: transport.Get, Key: "k", CachedOnly: true},
			{Op: transport.Set, Key: "k", Value: []byte("v")},
			{Op: transport.Set, Key: "k", Value: large},
			{Op: transport.Remove, Key: "k"},
			{Op: transport.RemovePrefix, Key: "k"},
			{Op: transport.Purge},
			{Op: transport.Update, Key: "k", Change: &transport.Change{}},
			{Op: transport.Order, Key: "k", Change: &transport.Change{}},
			{Op: transport.Order, Key: "k", Change: &transport.Change{Data: large}},
		} {
			r.Group, r.Peer, r.View = "g", true, 1<<63+uint64(i)
			resp := must(t, c, r)
			if got, _ := h.last(); got.View != r.View {
				t.Errorf("request %d, plain %v: got view %d, want %d (%s)", i, isPlain, got.View, r.View, resp.Text)
			}
		}
	}
}

// vote reports whether a request for the group of views is answered within a second.
func vote(c *transport.Client) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	resp, err := c.Do(ctx, transport.Request{Op: transport.Order, Group: transport.ViewGroup, Key: "k", Peer: true, Change: &transport.Change{}})
	return err == nil && resp.Code == transport.OK
}

func TestVotesDoNotWaitBehindData(t *testing.T) {
	inSimulation(t, "all slots in use", func(t *testing.T, r *remote) {
		r.start(1, transport.ServerConfig{Handler: &handler{serve: func(ctx context.Context, r transport.Request) transport.Response {
			if r.Op == transport.Get {
				<-ctx.Done()
			}
			return transport.Response{}
		}}})
		c := r.client(transport.ClientConfig{})
		for range 5000 {
			go c.Do(t.Context(), transport.Request{Group: "g", Key: "k", Peer: true})
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if !vote(c) {
			t.Error("the vote was not answered")
		}
	})
}

func TestVotesAreNotShed(t *testing.T) {
	inSimulation(t, "no memory for requests", func(t *testing.T, r *remote) {
		s := r.start(1, transport.ServerConfig{Handler: &handler{serve: func(context.Context, transport.Request) transport.Response {
			time.Sleep(100 * time.Millisecond)
			return transport.Response{}
		}}})
		s.LimitRequests(1)
		c := r.client(transport.ClientConfig{})
		var votes sync.WaitGroup
		for range 4 {
			votes.Go(func() {
				if !vote(c) {
					t.Error("a vote was refused")
				}
			})
		}
		votes.Wait()
	})
}

func TestClientReconnectsSoon(t *testing.T) {
	// untilAnswered votes every pause, and fails unless one is answered within the limit.
	untilAnswered := func(t *testing.T, c *transport.Client, pause, limit time.Duration) {
		for began := time.Now(); !vote(c); time.Sleep(pause) {
			if time.Since(began) > limit {
				t.Fatalf("no answer within %v", limit)
			}
		}
	}
	inSimulation(t, "after refusals", func(t *testing.T, r *remote) {
		c := r.client(transport.ClientConfig{})
		for range 1000 {
			vote(c)
			time.Sleep(10 * time.Millisecond)
		}
		r.start(1, transport.ServerConfig{})
		untilAnswered(t, c, 10*time.Millisecond, 300*time.Millisecond)
	})
	inSimulation(t, "after a partition", func(t *testing.T, r *remote) {
		r.start(1, transport.ServerConfig{})
		c := r.client(transport.ClientConfig{})
		for length := time.Second; length < 8*time.Second; length += 130 * time.Millisecond {
			r.net.Cut(func(_, _ netip.Addr) bool { return true })
			for began := time.Now(); time.Since(began) < length; time.Sleep(250 * time.Millisecond) {
				vote(c)
			}
			r.net.Cut(nil)
			untilAnswered(t, c, 250*time.Millisecond, time.Second)
		}
	})
}
