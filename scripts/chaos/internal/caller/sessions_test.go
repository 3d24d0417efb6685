package caller_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/caller"
)

// runSessions makes requests until the figures are enough.
func runSessions(t *testing.T, cfg caller.Config, enough func(caller.SessionFigures) bool) *caller.Sessions {
	t.Helper()
	sessions := caller.NewSessions(cfg)
	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	callers.Go(func() { sessions.Run(ctx) })
	await(t, "end of the requests", func() bool { return enough(sessions.Figures()) })
	return sessions
}

func verify(t *testing.T, sessions *caller.Sessions) caller.SessionFigures {
	t.Helper()
	if err := sessions.Verify(); err != nil {
		t.Fatal(err)
	}
	return sessions.Figures()
}

func TestMemcachedKeepsSessions(t *testing.T) {
	f := verify(t, runSessions(t, onMemcached(t, 1), func(f caller.SessionFigures) bool {
		return f.Requests >= 300 && f.Contended > 0
	}))
	if len(f.Faults) > 0 || f.Unknown > 0 {
		t.Errorf("%+v", f)
	}
}

func TestServersThatShareNothingLoseSessionsAndLocks(t *testing.T) {
	f := runSessions(t, onMemcached(t, 2), func(f caller.SessionFigures) bool {
		return f.Lost > 0 && f.TwoHolders > 0
	}).Figures()
	if len(f.Faults) < f.Lost+f.TwoHolders {
		t.Errorf("not each fault is explained: %+v", f)
	}
}

func TestFinalCheckFindsRevertedSessionAndLock(t *testing.T) {
	cfg := onMemcached(t, 1)
	sessions := runSessions(t, cfg, func(f caller.SessionFigures) bool { return f.Requests >= 100 })
	client := memcache.New(cfg.Servers[0].Memcached)
	defer client.Close()
	// A session is missing if its only request has ended early.
	for i := 1; ; i++ {
		if _, err := client.Decrement(fmt.Sprint("session", i), 1); err == nil {
			break
		} else if i > sessions.Figures().Sessions {
			t.Fatal(err)
		}
	}
	if err := client.Set(&memcache.Item{Key: "lock.session0", Value: []byte("1")}); err != nil {
		t.Fatal(err)
	}
	if f := verify(t, sessions); f.Lost != 1 || f.Stuck != 1 {
		t.Errorf("%+v", f)
	}
}

func TestUnknownOutcomesAreNoFaults(t *testing.T) {
	cfg := onMemcached(t, 1)
	cfg.Servers = append(cfg.Servers, caller.Server{Name: "relay", Memcached: breakingRelay(t, cfg.Servers[0].Memcached)})
	sessions := runSessions(t, cfg, func(f caller.SessionFigures) bool { return f.Unknown >= 100 })
	cfg.Servers[1] = cfg.Servers[0] // the last check needs answers
	if f := verify(t, sessions); len(f.Faults) > 0 {
		t.Errorf("%+v", f)
	}
}

// breakingRelay returns the address of a relay to a socket. It ends each connection after a few
// requests. The last of them gets no reply, and reaches the server late or never.
func breakingRelay(t *testing.T, socket string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() { listener.Close(); running.Wait() })
	relay := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("unix", socket)
		if err != nil {
			t.Error(err)
			return
		}
		defer server.Close()
		running.Go(func() { io.Copy(client, server) })
		request := make([]byte, 1024)
		for left := rand.IntN(8); left >= 0; left-- {
			n, err := client.Read(request)
			if left == 0 {
				client.Close()
				<-time.After(rand.N(50 * time.Millisecond))
			}
			if err != nil || left == 0 && rand.IntN(2) == 0 {
				return
			}
			server.Write(request[:n])
		}
	}
	running.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			running.Go(func() { relay(client) })
		}
	})
	return listener.Addr().String()
}
