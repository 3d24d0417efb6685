//go:build linux

package scenario

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/stranger"
)

const (
	// memoryPause is the time between two measurements of a node's memory.
	memoryPause = 50 * time.Millisecond
	// overfill is the size of all large values, relative to that of all groups. It is above 1
	// because nodes do not own equal shares.
	overfill = 1.4
	// fullShare is the smallest part of its size that a full group uses.
	fullShare = 0.7
	// trafficTimeout limits the time until all kinds of traffic have begun.
	trafficTimeout = 30 * time.Second
)

// largeValues returns how many large values fill all groups.
func (r *Run) largeValues() int { return int(overfill*float64(r.sizes.Group)/maxValue) * r.Nodes }

// fillGroups sets large values until the group of the first node is full.
func fillGroups(r *Run) error {
	nodes, value := r.cluster.Up(), make([]byte, maxValue)
	r.timeline.Event("setting %d values of %d bytes", r.largeValues(), maxValue)
	err := r.parallel(len(nodes), r.largeValues(), func(i int) error {
		return r.put(nodes[i%len(nodes)].GroupURL(group)+stranger.LargeKey(i), value)
	})
	if err != nil {
		return err
	}
	m, err := nodes[0].Metrics(r.ctx)
	if used := m.Sum("p2pcache_cache_bytes"); err == nil && used < fullShare*float64(r.sizes.Group) {
		err = fmt.Errorf("the group of %s uses only %.0f bytes of %d", nodes[0].Name, used, r.sizes.Group)
	}
	return err
}

func memory(r *Run) error {
	victim := r.cluster.Nodes()[0]
	_, before, err := victim.Resident()
	if err != nil {
		return err
	}
	r.note("peak memory before the fault (MiB)", float64(before>>20))
	endTraffic, err := r.startTraffic(victim)
	if err != nil {
		return err
	}
	r.fault("unauthenticated clients put memory pressure on %s", victim.Name)
	var peak int64
	for end := time.Now().Add(r.Duration); time.Now().Before(end) && r.ctx.Err() == nil; r.sleep(memoryPause) {
		if _, peak, err = victim.Resident(); err != nil || peak > int64(r.sizes.Limit) {
			break // spares the memory of this machine
		}
	}
	r.within("p99", r.sinceFault().P99, 2*r.result.Steady.P99)
	r.atMost("peak memory (MiB)", float64(peak)/(1<<20), float64(r.sizes.Limit)/(1<<20))
	return errors.Join(err, endTraffic())
}

// startTraffic starts all kinds of unwanted traffic to a node. They run in a process with a low
// priority, so that they take no time from the nodes.
func (r *Run) startTraffic(n *cluster.Node) (end func() error, err error) {
	to := r.strangerTarget(n)
	to.Values = r.largeValues()
	target, err := json.Marshal(to)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("nice", "-n", "10", self, "traffic", string(target))
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	cmd.Stderr = r.Out
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := r.net.Start(n.Machine(), cmd); err != nil {
		return nil, err
	}
	stop := func() error {
		_ = cmd.Process.Signal(syscall.SIGTERM) // fails only if the process has ended
		return cmd.Wait()
	}
	defer time.AfterFunc(trafficTimeout, func() { out.Close() }).Stop()
	// It prints a line when all kinds have begun.
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		return nil, errors.Join(fmt.Errorf("not all traffic has begun: %w", err), stop())
	}
	return stop, nil
}
