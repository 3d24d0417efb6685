package main_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// silentSeed returns an address that accepts connections and never answers. The channel is closed
// at the first connection: the node is joining then.
func silentSeed(t *testing.T) (addr string, asked <-chan struct{}) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	first := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		conn, err := l.Accept()
		close(first)
		if err == nil {
			<-t.Context().Done()
			conn.Close()
		}
	})
	t.Cleanup(func() { l.Close(); running.Wait() })
	return l.Addr().String(), first
}

// awaitJoining waits until the process has asked its seed.
func (p *process) awaitJoining(asked <-chan struct{}) {
	p.t.Helper()
	select {
	case <-asked:
	case <-p.exited:
		p.t.Fatal("ended before it has asked its seed")
	case <-time.After(waitTimeout):
		p.t.Fatal("has not asked its seed")
	}
}

func TestClientsWaitUntilSeedsAreTried(t *testing.T) {
	t.Parallel()
	const seedTimeout = 750 * time.Millisecond
	if _, err := binary(); err != nil { // the build must not count as waiting
		t.Fatal(err)
	}
	seed, asked := silentSeed(t)
	ports, began := freePorts(t, 3), time.Now()
	p, out := launch(t, memcached, "--origin", "none", "--group", "locks=1MiB", "--join", seed,
		"--listen", ports[0], "--client-listen", ports[1], "--gossip", ports[2])
	p.awaitJoining(asked)
	var clients sync.WaitGroup
	ask := func(door string, request func() error) {
		clients.Go(func() {
			if err := request(); err != nil || time.Since(began) < seedTimeout {
				t.Errorf("%s: %v after %v, want an answer after at least %v", door, err, time.Since(began), seedTimeout)
			}
		})
	}
	c := p.memcachedClient()
	// A member whose only seed is silent founds no cluster, so it gives out no lock.
	ask("memcached", func() error { return c.ask("add a 0 0 1\r\nx\r\n", "SERVER_ERROR") })
	for _, addr := range ports[:2] {
		ask(addr, func() error {
			got, err := (&process{listen: addr}).do(http.MethodPut, value("locks", "b"), "x")
			if err == nil && !strings.Contains(got.body, "no quorum") {
				err = fmt.Errorf("got %v", got)
			}
			return err
		})
	}
	clients.Wait()
	p.awaitReady(out)
}

func TestSIGTERMStopsNodeWhileClientsWait(t *testing.T) {
	t.Parallel()
	seed, asked := silentSeed(t)
	p, out := launch(t, memcached, "--group", "locks=1MiB", "--join", seed)
	p.awaitJoining(asked)
	io.WriteString(p.memcachedClient(), "get a\r\n")
	p.signal(syscall.SIGTERM)
	p.awaitReady(out)
	if code := p.exitCode(); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestMutualSeedsStartingTogetherServeClients(t *testing.T) {
	t.Parallel()
	seeds, listens := freePorts(t, 3), freePorts(t, 3)
	var nodes []*process
	for i, gossip := range seeds {
		p, out := launch(t, memcached, slowSuspicion, "--origin", "none", "--group", "locks=1MiB",
			"--listen", listens[i], "--gossip", gossip, "--join", strings.Join(seeds, ","))
		go io.Copy(io.Discard, out) // ends with the process
		nodes = append(nodes, p)
	}
	for _, p := range nodes {
		if err := p.memcachedClient().ask("get a\r\n", "END\r\n"); err != nil {
			t.Error(err)
		}
	}
}

// A silent member may still serve what the flush should drop.
func TestFlushAllFailsWhileOneOfTwoMembersIsSilent(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 2, memcached, "--gossip-profile", "lan", "--group", "pages=1MiB")
	nodes[1].signal(syscall.SIGSTOP)
	c := nodes[0].memcachedClient()
	for range 2 { // the first attempt still has a lease
		io.WriteString(c, "flush_all\r\n")
		if line, err := c.replies.ReadString('\n'); !strings.HasPrefix(line, "SERVER_ERROR") {
			t.Errorf("got %q, %v", line, err)
		}
	}
}
