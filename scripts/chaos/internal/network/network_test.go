//go:build linux

package network_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
)

// The tests run in a network namespace, as the driver does.
func TestMain(m *testing.M) {
	network.Isolate()
	os.Exit(m.Run())
}

func TestNodesHaveAddressesOfTheirOwn(t *testing.T) {
	n := network.NewLoopback()
	defer n.Close()
	seen := map[netip.Addr]bool{n.Driver(): true}
	for node := range 250 {
		seen[n.IP(node)] = true
	}
	if len(seen) != 251 {
		t.Errorf("250 nodes and the driver have %d addresses", len(seen))
	}
}

func TestCtrlCDoesNotReachChildProcesses(t *testing.T) {
	n := network.NewLoopback()
	defer n.Close()
	cmd := exec.Command(testenv.Program(t, "sleep", "coreutils"), "60")
	if err := n.Start(0, cmd); err != nil {
		t.Fatal(err)
	}
	group, err := syscall.Getpgid(cmd.Process.Pid)
	if err != nil || group != cmd.Process.Pid {
		t.Errorf("process %d is in group %d, %v", cmd.Process.Pid, group, err)
	}
	cmd.Process.Kill()
	cmd.Wait()
}

// machines returns a network, and a function that connects from node 0 to a port of node 1.
func machines(t *testing.T) (n *network.Network, port int, connect func(time.Duration) error) {
	t.Helper()
	if !network.Isolated() {
		testenv.Missing(t, "unshare and ip, and either root or unprivileged user namespaces")
	}
	testenv.Program(t, "nft", "nftables")
	n, err := network.NewNamespaces()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	var listener net.Listener
	err = n.In(1, func() (err error) {
		listener, err = net.Listen("tcp", n.IP(1).String()+":0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	return n, listener.Addr().(*net.TCPAddr).Port, func(timeout time.Duration) error {
		return n.In(0, func() error {
			conn, err := net.DialTimeout("tcp", listener.Addr().String(), timeout)
			if err == nil {
				conn.Close()
			}
			return err
		})
	}
}

const (
	soon  = 100 * time.Millisecond // for connections that must fail
	later = time.Minute            // for those that must not
)

func TestALinkWorksAgainOnceAllFaultsHaveMendedIt(t *testing.T) {
	n, _, connect := machines(t)
	for i, step := range []struct {
		do    func(from, to int) error
		works bool
	}{{n.Cut, false}, {n.Cut, false}, {n.Mend, false}, {n.Mend, true}, {n.Cut, false}, {n.Mend, true}} {
		if err := step.do(0, 1); err != nil {
			t.Fatal(err)
		}
		timeout := map[bool]time.Duration{true: later, false: soon}[step.works]
		if err := connect(timeout); (err == nil) != step.works {
			t.Errorf("step %d: %v, want success %v", i, err, step.works)
		}
	}
}

func TestAFirewallDropsWhatItsRulesSay(t *testing.T) {
	n, port, connect := machines(t)
	for _, c := range []struct {
		rules []string
		works bool
	}{
		{[]string{"udp dport 7946 numgen random mod 100 < 30 drop", fmt.Sprintf("tcp dport %d drop", port+1)}, true},
		{[]string{fmt.Sprintf("tcp dport %d drop", port)}, false},
		{[]string{"meta l4proto { tcp, udp } drop"}, false},
		{nil, true},
	} {
		if err := n.Filter(1, c.rules...); err != nil {
			t.Fatal(err)
		}
		timeout := map[bool]time.Duration{true: later, false: soon}[c.works]
		if err := connect(timeout); (err == nil) != c.works {
			t.Errorf("%q: %v, want success %v", c.rules, err, c.works)
		}
	}
}
