package load_test

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

// startMemcached starts the real memcached, whose replies are right by definition.
func startMemcached(t *testing.T) load.Target {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "memcached", "memcached"), "-s", socket, "-u", "root") // only root needs -u
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	client := load.NewMemcached(t.Context(), socket)
	timeout := time.After(time.Minute)
	for poll := time.Tick(10 * time.Millisecond); client.Ping() != nil; {
		select {
		case <-poll:
		case <-timeout:
			t.Fatal("memcached does not answer")
		}
	}
	return load.Target{Name: "memcached", Alive: t.Context(), Memcached: client}
}

func newLoadOn(t *testing.T, targets ...load.Target) (*load.Load, *timeline.Timeline) {
	line := timeline.Start(t.Output())
	return load.New(load.Config{
		Targets: func() []load.Target { return targets },
		Oracle:  oracle.New(keys+written, 50, oracle.NoTTL), Timeline: line, Seed: 1, Counted: keys, Written: written, NoOrigin: true,
	}), line
}

func TestMemcachedAgreesWithTheModel(t *testing.T) {
	l, _ := newLoadOn(t, startMemcached(t))
	l.SendCommands(2000)
	if answered, wrong := l.Commands(); answered != 2000 || wrong != 0 || l.Refused() != 0 {
		t.Errorf("%d commands were answered, %d wrongly, and %d refused; want 2000, 0 and 0", answered, wrong, l.Refused())
	}
}

func TestServersThatShareNothingGiveWrongReplies(t *testing.T) {
	l, _ := newLoadOn(t, startMemcached(t), startMemcached(t))
	l.SendCommands(500)
	if _, wrong := l.Commands(); wrong < 10 {
		t.Errorf("%d replies were wrong, want many", wrong)
	}
}

func TestStaleAndLostValuesOfMemcachedAreNoticed(t *testing.T) {
	one, other := startMemcached(t), startMemcached(t)
	l, line := newLoadOn(t, one)
	if err := l.Fill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := l.Get(t.Context(), one, keys); err != nil {
		t.Error(err)
	}
	if l.Get(t.Context(), other, keys) == nil {
		t.Error("a missing value was served")
	}
	if !l.Change(other, keys, false) || !l.Change(other, keys, true) {
		t.Error("a write was not confirmed")
	}
	l.Get(t.Context(), one, keys)
	if s := line.Summary(0, line.Now()); s.Gets != 3 || s.Wrong != 1 {
		t.Errorf("%+v", s)
	}
}

func TestFailedCommandsAreRefusedUnlessTheNodeWasKilled(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	alive, kill := context.WithCancel(t.Context())
	defer kill()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			conn.Close()
		}
		if conn, err := listener.Accept(); err == nil {
			defer conn.Close()
			kill()
			<-t.Context().Done()
		}
	}()
	l, _ := newLoadOn(t, load.Target{Alive: alive, Memcached: load.NewMemcached(alive, listener.Addr().String())})
	l.SendCommands(2)
	if answered, _ := l.Commands(); answered != 0 || l.Refused() != 1 {
		t.Errorf("%d commands were answered and %d refused, want 0 and 1", answered, l.Refused())
	}
}
