package caller_test

import (
	"context"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/caller"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

// await polls a condition for a minute.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	timeout := time.After(time.Minute)
	for poll := time.Tick(10 * time.Millisecond); !done(); {
		select {
		case <-poll:
		case <-timeout:
			t.Fatalf("no %s after a minute", what)
		}
	}
}

// onMemcached starts real memcached servers, whose replies are right by definition. Each has one
// thread, so that its commands are atomic.
func onMemcached(t *testing.T, servers int) caller.Config {
	t.Helper()
	began := time.Now()
	cfg := caller.Config{History: &history.History{}, Now: func() time.Duration { return time.Since(began) }, Seed: 1}
	for range servers {
		socket := filepath.Join(t.TempDir(), "s")
		cmd := exec.CommandContext(t.Context(), testenv.Program(t, "memcached", "memcached"), "-s", socket, "-u", "root", "-t", "1", "-I", "2m", "-m", "512")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cmd.Wait() })
		await(t, "answer", func() bool { return memcache.New(socket).Ping() == nil })
		cfg.Servers = append(cfg.Servers, caller.Server{Name: "memcached", Memcached: socket, Binary: true})
	}
	return cfg
}

func mix(t *testing.T, cfg caller.Config, calls int) {
	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	callers.Go(func() { caller.Mix(ctx, cfg) })
	await(t, "end of the calls", func() bool { return len(cfg.History.Calls()) >= calls })
}

func violations(t *testing.T, cfg caller.Config) []string {
	t.Helper()
	calls := cfg.History.Calls()
	for _, c := range calls {
		if c.Outcome == history.Unknown {
			t.Error(c)
		}
	}
	verdict, err := history.Check(calls, history.AllCalls, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	return verdict.Violations
}

func TestMemcachedIsLinearizable(t *testing.T) {
	cfg := onMemcached(t, 1)
	mix(t, cfg, 3000)
	for _, v := range violations(t, cfg) {
		t.Error(v)
	}
}

func TestServersThatShareNothingAreNotLinearizable(t *testing.T) {
	cfg := onMemcached(t, 2)
	mix(t, cfg, 500)
	if len(violations(t, cfg)) == 0 {
		t.Error("no violation was found")
	}
}

func TestTheLocksOfMemcachedHold(t *testing.T) {
	cfg := onMemcached(t, 1)
	locks := caller.NewLocks(cfg)
	defer locks.Close()
	await(t, "flush_all", func() bool {
		locks.Round(t.Context())
		return locks.Figures().Releases["flush_all"] >= 5
	})
	if f := locks.Figures(); f.TwoHolders != 0 || f.Stuck != 0 {
		t.Errorf("%+v", f)
	}
	for _, v := range violations(t, cfg) {
		t.Error(v)
	}
}

func TestServersThatShareNothingGiveALockTwoHolders(t *testing.T) {
	locks := caller.NewLocks(onMemcached(t, 2))
	defer locks.Close()
	await(t, "second holder", func() bool {
		locks.Round(t.Context())
		return locks.Figures().TwoHolders > 0
	})
}
