package membership_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/membership"
)

func TestMain(m *testing.M) {
	replaceResolver()
	code := m.Run()
	if err := findLeaks(); code == 0 && err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// longestProbe is how long a goroutine of memberlist may outlast Close: eight probe intervals of
// the slowest profile.
var longestProbe = 8 * membership.WAN().ProbeInterval

// findLeaks is goleak.Find, but gives the probes of memberlist time to end.
func findLeaks(options ...goleak.Option) error {
	for end := time.Now().Add(longestProbe); ; {
		if err := goleak.Find(options...); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// expectNoLeaks fails the test if it has left goroutines, or more descriptors than before.
func expectNoLeaks(t *testing.T, ignore goleak.Option, before int) {
	t.Helper()
	if err := findLeaks(ignore); err != nil {
		t.Error(err)
	}
	if after := descriptors(t); after > before {
		t.Errorf("%d descriptors are open, %d were before", after, before)
	}
}

// patience is far longer than anything here takes, even on a busy machine.
const patience = 2 * time.Minute

// config returns the Config of a member. start finds a port for it.
func config(name string) membership.Config {
	ip := loopback()
	return membership.Config{Name: name, HTTPAddr: ip + ":9999", Bind: ip + ":0"}
}

// steady returns the Config of a member that is not taken for dead soon, even on a busy machine.
func steady(name string) membership.Config {
	cfg := config(name)
	cfg.Profile.SuspicionMult = 100
	return cfg
}

// lastPort is the last port that freeAddr has returned, minus firstPort.
var lastPort atomic.Int32

// firstPort is the first port that freeAddr returns. The last is 32767, above which systems pick
// ports themselves.
const firstPort = 10_000

// freeAddr returns an address at which nobody listens. It returns each address once, so a member
// that restarts finds its port free.
func freeAddr() string { return fmt.Sprint(loopback(), ":", firstPort+lastPort.Add(1)%22_000) }

// loopback returns an IP of its own for this process, if the system has that many.
func loopback() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1"
	}
	pid := os.Getpid()
	return netip.AddrFrom4([4]byte{127, byte(1 + pid>>16), byte(pid >> 8), byte(pid)}).String()
}

// silentAddr returns an address at which the kernel accepts connections, but nobody answers them.
func silentAddr(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

// start starts a member, and closes it when the test ends.
func start(t testing.TB, cfg membership.Config) *membership.Cluster {
	t.Helper()
	if cfg.Bind == loopback()+":0" {
		cfg.Bind = freeAddr()
	}
	c, err := membership.Start(cfg)
	if err != nil {
		t.Fatalf("start %s: %v", cfg.Name, err)
	}
	t.Cleanup(func() { closeCluster(t, c) })
	return c
}

// startJoined starts members with the given names. They join through the first one.
func startJoined(t testing.TB, names ...string) []*membership.Cluster {
	t.Helper()
	return startJoinedAs(t, config, names...)
}

func startJoinedAs(t testing.TB, config func(name string) membership.Config, names ...string) []*membership.Cluster {
	t.Helper()
	var all []*membership.Cluster
	for _, name := range names {
		c := start(t, config(name))
		if all = append(all, c); len(all) > 1 {
			join(t, c, all[0])
		}
	}
	agree(t, all...)
	return all
}

func join(t testing.TB, c, seed *membership.Cluster) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s joins %s", c.Self().Name, seed.Self().Name), func() bool {
		err := c.Join(deadline(t), seed.Self().GossipAddr)
		if err != nil {
			// A busy member may take too long to answer.
			t.Logf("%s joins %s: %v", c.Self().Name, seed.Self().Name, err)
		}
		return err == nil
	})
}

func closeCluster(t testing.TB, c *membership.Cluster) {
	t.Helper()
	if err := c.Close(); err != nil {
		t.Errorf("close %s: %v", c.Self().Name, err)
	}
}

func deadline(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

// eventually waits until cond returns true.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	timeout := time.After(patience)
	for !cond() {
		select {
		case <-ticker.C:
		case <-timeout:
			t.Fatalf("not in %v: %s", patience, what)
		}
	}
}

// agree waits until the snapshot of each member contains exactly all of them.
func agree(t testing.TB, all ...*membership.Cluster) {
	t.Helper()
	var want []membership.Member
	for _, c := range all {
		want = append(want, c.Self())
	}
	slices.SortFunc(want, func(a, b membership.Member) int { return strings.Compare(a.Name, b.Name) })
	for _, c := range all {
		eventually(t, fmt.Sprintf("%s sees exactly %v", c.Self().Name, want), func() bool {
			return slices.Equal(c.Snapshot().Members, want)
		})
	}
}

// member returns the member of that name from c's snapshot.
func member(c *membership.Cluster, name string) (membership.Member, bool) {
	members := c.Snapshot().Members
	i := slices.IndexFunc(members, func(m membership.Member) bool { return m.Name == name })
	if i < 0 {
		return membership.Member{}, false
	}
	return members[i], true
}

func has(c *membership.Cluster, name string) bool {
	_, ok := member(c, name)
	return ok
}

// logBuffer collects a log.
type logBuffer struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) lines() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Split(b.text.String(), "\n")
}

// has reports whether a line contains all words.
func (b *logBuffer) has(words ...string) bool {
	return slices.ContainsFunc(b.lines(), func(line string) bool {
		return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) })
	})
}

func logged(cfg membership.Config) (membership.Config, *logBuffer) {
	b := new(logBuffer)
	cfg.Logger = zerolog.New(b)
	return cfg, b
}

// descriptors returns the number of open file descriptors of this process.
func descriptors(t testing.TB) int {
	t.Helper()
	open, err := os.ReadDir("/proc/self/fd")
	if errors.Is(err, os.ErrNotExist) {
		t.Skip("this system has no /proc/self/fd to count open files in")
	}
	if err != nil {
		t.Fatal(err)
	}
	return len(open)
}
