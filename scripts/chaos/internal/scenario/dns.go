//go:build linux

package scenario

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/manifest"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/nameserver"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
)

const (
	// seedName has the addresses of all running nodes, ready or not, like the manifest's service.
	seedName = "members.chaos.test"

	// dnsFaultTime is how long a fault of the name server lasts after a node has stopped.
	dnsFaultTime = 3 * time.Second

	// dnsOutageTime is longer than a member that is its own seed waits for the others.
	dnsOutageTime = 35 * time.Second
)

// rollingDNS returns the scenario in which a rollout depends on a name server that fails.
//
// The only seed is a DNS name. As in Kubernetes, clients ask a node once it passes the manifest's
// readiness probe, and the next node stops at the same moment. Each restart meets another fault of
// the name server. Then the name server answers nothing, and another rollout begins.
func rollingDNS() Scenario {
	return Scenario{
		Name: "rolling-dns",
		About: "a rolling restart by the readiness probe of the Kubernetes manifest, during writes, with late and " +
			"missing DNS answers: no stale read; no session lost; without DNS, the rollout stops at the first member",
		nodes: 3, dns: true, replicas: 2, noOrigin: true, writes: 20, after: 2 * time.Second, run: rollWithDNSFaults,
	}
}

// startNameServer makes the nodes find each other by a name server of this run.
func (r *Run) startNameServer() error {
	if !network.Isolated() {
		return errors.New("this scenario needs namespaces: install iproute2, and run it as root or allow unprivileged user namespaces")
	}
	probe, err := manifest.ReadProbe(manifest.StatefulSet)
	if err != nil {
		return err
	}
	server := r.net.Driver().String()
	if err := r.writeFile("resolv.conf", "nameserver "+server+"\n"); err != nil {
		return err
	}
	for _, n := range r.cluster.Nodes() {
		n.Seeds, n.Probe, n.ResolvConf = []string{seedName}, probe, r.path("resolv.conf")
		n.Env = append(n.Env, "GODEBUG=netdns=go") // the C library may ask a daemon of this machine
	}
	r.dns, err = nameserver.Start(server+":53", seedName, r.runningIPs)
	return err
}

func (r *Run) runningIPs() (ips []netip.Addr) {
	for _, n := range r.cluster.Nodes() {
		if n.State() != cluster.Down {
			ips = append(ips, r.net.IP(n.Machine()))
		}
	}
	return ips
}

func rollWithDNSFaults(r *Run) error {
	faults := []struct {
		what string
		nameserver.Fault
	}{
		{"DNS answers are 2 s late", nameserver.Fault{Delay: 2 * time.Second}},
		{"DNS queries are lost", nameserver.Fault{DropsA: true, DropsAAAA: true}},
		{"the name has no records", nameserver.Fault{NoRecords: true}},
		{"AAAA queries are lost", nameserver.Fault{DropsAAAA: true}},
	}
	nodes := r.cluster.Nodes()
	for i := range max(len(nodes), len(faults)) {
		n, fault := nodes[i%len(nodes)], faults[i%len(faults)]
		r.fault("SIGTERM %s, which starts again while %s", n.Name, fault.what)
		if err := r.restartDuring(fault.Fault, n); err != nil {
			return err
		}
	}
	if err := r.rollWithoutDNS(); err != nil {
		return err
	}
	if err := r.settle(10 * time.Second); err != nil {
		return err
	}
	r.none(lostSessions, r.lost())
	r.none("writes rejected", r.refused())
	return nil
}

func (r *Run) restartDuring(fault nameserver.Fault, n *cluster.Node) error {
	if err := n.Terminate(); err != nil {
		return err
	}
	r.dns.SetFault(fault)
	repair := time.AfterFunc(dnsFaultTime, func() { r.dns.SetFault(nameserver.Fault{}) })
	defer repair.Stop()
	return r.start(n)
}

// rollWithoutDNS restarts nodes until one does not become ready, and then repairs the name server.
func (r *Run) rollWithoutDNS() error {
	r.dns.SetFault(nameserver.Fault{DropsA: true, DropsAAAA: true})
	var waiting []*cluster.Node
	replaced := 0
	for _, n := range r.cluster.Nodes() {
		r.fault("SIGTERM %s, which starts again without DNS", n.Name)
		if err := n.Terminate(); err != nil {
			return err
		}
		outage, cancel := context.WithTimeout(r.ctx, dnsOutageTime)
		err := n.Start(outage)
		cancel()
		if errors.Is(err, cluster.ErrProbeFails) {
			waiting = append(waiting, n)
			break
		}
		if err != nil {
			return err
		}
		replaced++
	}
	r.none("members that became ready without DNS", replaced)
	r.timeline.Event("DNS works again")
	r.dns.SetFault(nameserver.Fault{})
	ctx, cancel := context.WithTimeout(r.ctx, stepTimeout)
	defer cancel()
	return cluster.Each(waiting, func(n *cluster.Node) error { return n.AwaitProbe(ctx) })
}
