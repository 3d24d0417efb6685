//go:build linux

package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
)

// State is the state of a node.
type State uint8

// States of a node. Clients ask it only while it is Up.
const (
	Down State = iota
	Starting
	Up
	Stopped
	Leaving
)

// errNotReady means that a process has ended before it was ready.
var errNotReady = errors.New("no ready line was printed")

// ErrProbeFails means that a process has not passed its probe in time.
var ErrProbeFails = errors.New("the readiness probe fails")

// probePause is the time between two probes. It is short, so that clients find a node that passes
// too early.
const probePause = 20 * time.Millisecond

// leaveGrace is the time between the last new request and SIGTERM. Load balancers need some time,
// too.
const leaveGrace = 50 * time.Millisecond

// Node is a node of the cluster. It may run several times, one process after another. Changes of
// exported fields take effect with the next start.
type Node struct {
	Name     string
	Flags    []string // added to the cluster's
	Env      []string // further variables, as NAME=VALUE
	Seeds    []string // gossip addresses; if nil, those of all nodes; empty without gossip
	MaxFiles int      // file descriptors; if zero, those of this process

	// Probe is a path that must return 200 before clients ask the node. If empty, the ready line
	// is enough.
	Probe string

	// ResolvConf is a file that the process sees as /etc/resolv.conf. If set, the network must be
	// isolated.
	ResolvConf string

	cluster *Cluster
	machine int // number in the network

	mu      sync.Mutex // guards the fields below
	state   State
	process *process           // the latest; nil before the first start
	serving context.Context    // ends when the process is killed or stopped
	cancel  context.CancelFunc // ends serving

	// memcached is new for each process, so that it has no connections to an earlier one.
	memcached *memcache.Client
}

// process is one process of a node.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed after it has ended
}

// HTTPAddr returns the host:port for clients.
func (n *Node) HTTPAddr() string { return addrPort(n.ip(), httpPort) }

// GossipAddr returns the host:port for gossip.
func (n *Node) GossipAddr() string { return addrPort(n.ip(), gossipPort) }

// RelayAddr returns a host:port that is free for a relay in front of the node.
func (n *Node) RelayAddr() string { return addrPort(n.ip(), relayPort) }

// MemcachedAddr returns the host:port for memcached's protocol.
func (n *Node) MemcachedAddr() string { return addrPort(n.ip(), memcachedPort) }

func (n *Node) ip() netip.Addr { return n.cluster.cfg.Network.IP(n.machine) }

// URL returns the URL of a path on the node.
func (n *Node) URL(path string) string {
	if n.cluster.cfg.TLS != nil {
		return "https://" + n.HTTPAddr() + path
	}
	return "http://" + n.HTTPAddr() + path
}

// GroupURL returns the URL that the keys of a group are appended to.
func (n *Node) GroupURL(group string) string { return n.URL("/_gocache/" + group + "/") }

// Machine returns the node's number in the network.
func (n *Node) Machine() int { return n.machine }

// Move gives the node another machine's address, and runs it there from the next start on.
func (n *Node) Move(machine int) { n.machine = machine }

// State returns the node's state.
func (n *Node) State() State {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state
}

// alive returns a context that ends when the process is killed or stopped, and a client for
// memcached's protocol. ok is false if clients do not ask the node.
func (n *Node) alive() (ctx context.Context, memcached *memcache.Client, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.serving, n.memcached, n.state == Up
}

// Launch starts a process for the node. ready receives nil once the node serves, or an error if it
// ends before that.
func (n *Node) Launch() (ready <-chan error, err error) {
	log, err := os.OpenFile(n.cluster.logFile(n), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := n.cluster.command(n)
	cmd.Stderr = log
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := n.cluster.cfg.Network.Start(n.machine, cmd); err != nil {
		return nil, fmt.Errorf("%s: %w", n.Name, err)
	}
	p := &process{cmd: cmd, exited: make(chan struct{})}
	started := make(chan error, 1)
	go func() { // ends with the process, which Kill waits for
		lines := bufio.NewReader(out)
		if line, _ := lines.ReadString('\n'); strings.HasPrefix(line, "ready ") {
			started <- nil
		} else {
			started <- errNotReady
		}
		_, _ = io.Copy(io.Discard, lines)
		_ = cmd.Wait() // Exited returns the exit code
		close(p.exited)
	}()
	n.mu.Lock()
	n.process = p
	n.mu.Unlock()
	n.setState(Starting)
	return started, nil
}

// Start starts the node and waits until it serves.
func (n *Node) Start(ctx context.Context) error {
	ready, err := n.Launch()
	if err != nil {
		return err
	}
	select {
	case err = <-ready:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("starting %s: %w; its last log line is %q", n.Name, err, n.lastLogLine())
	}
	return n.AwaitProbe(ctx)
}

// AwaitProbe waits until a node that has started passes its probe. Then clients ask it.
func (n *Node) AwaitProbe(ctx context.Context) error {
	for n.Probe != "" {
		_, err := n.page(ctx, n.Probe)
		if err == nil {
			break
		}
		select {
		case <-time.After(probePause):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ErrProbeFails, err)
		}
	}
	n.setState(Up)
	return nil
}

func (n *Node) setState(s State) {
	n.mu.Lock()
	defer n.mu.Unlock()
	died := s == Stopped || s == Down && n.state != Leaving // a leaving node still replies
	if died && n.cancel != nil {
		n.cancel()
	}
	if s == Up {
		n.serving, n.cancel = context.WithCancel(context.Background())
		n.memcached = load.NewMemcached(n.serving, n.MemcachedAddr())
	}
	n.state = s
}

// signal sends a signal to the process, if there is one.
func (n *Node) signal(s syscall.Signal) {
	if p := n.latest(); p != nil {
		_ = p.cmd.Process.Signal(s) // fails only if the process has ended
	}
}

func (n *Node) latest() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process
}

// Kill kills the process and waits until it has ended.
func (n *Node) Kill() {
	n.setState(Down)
	n.signal(syscall.SIGKILL)
	if p := n.latest(); p != nil {
		<-p.exited
	}
}

// Stop stops the process by SIGSTOP.
func (n *Node) Stop() {
	n.setState(Stopped)
	n.signal(syscall.SIGSTOP)
}

// Continue lets a stopped process continue.
func (n *Node) Continue() {
	n.signal(syscall.SIGCONT)
	n.setState(Up)
}

// Pause stops the process by SIGSTOP until resume is called. Unlike with Stop, the node stays Up:
// clients go on asking it, and wait for its replies.
func (n *Node) Pause() (resume func()) {
	n.signal(syscall.SIGSTOP)
	return func() { n.signal(syscall.SIGCONT) }
}

// Terminate makes the node leave the cluster by SIGTERM. It returns an error if the exit code is
// not 0.
func (n *Node) Terminate() error {
	n.setState(Leaving)
	time.Sleep(leaveGrace)
	n.signal(syscall.SIGTERM)
	p := n.latest()
	<-p.exited
	n.setState(Down)
	if code := p.cmd.ProcessState.ExitCode(); code != 0 {
		return fmt.Errorf("%s exited with code %d", n.Name, code)
	}
	return nil
}

// Exclude keeps clients from asking the node, which continues to run.
func (n *Node) Exclude() { n.setState(Stopped) }
