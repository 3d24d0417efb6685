//go:build linux

package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
	"github.com/p2pcache/p2pcache/scripts/internal/metrics"
)

const (
	// pageTimeout limits the time to read a page.
	pageTimeout = 2 * time.Second
	// agreePause is the time between two attempts of Agree.
	agreePause = 50 * time.Millisecond
)

// page reads a page of the node.
func (n *Node) page(ctx context.Context, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL(path), nil)
	if err != nil {
		return nil, err
	}
	if token := n.cluster.cfg.Token; token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	reply, err := n.cluster.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", n.Name, path, reply.Status)
	}
	return io.ReadAll(reply.Body)
}

// ring is the document at /debug/ring.
type ring struct {
	Hash    uint64 `json:"ring_hash"`
	Members []struct {
		Name       string `json:"name"`
		GossipAddr string `json:"gossip_addr"`
		Weight     int    `json:"weight"`
		Draining   bool   `json:"draining"` // and so not on the ring
	} `json:"members"`

	// View is nil if the program has no views: see the flag --binary.
	View *struct {
		Members  []string `json:"members"`
		HasLease bool     `json:"has_lease"`
	} `json:"view"`
}

func (n *Node) ring(ctx context.Context) (r ring, err error) {
	page, err := n.page(ctx, "/debug/ring")
	if err == nil {
		err = json.Unmarshal(page, &r)
	}
	return r, err
}

// Agree waits until all nodes that are up have a lease and the same ring, and know exactly each
// other, by the right addresses.
func (c *Cluster) Agree(ctx context.Context) error {
	for {
		err := c.disagreement(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(agreePause):
		case <-ctx.Done():
			return fmt.Errorf("the members did not converge: %w", err)
		}
	}
}

func (c *Cluster) disagreement(ctx context.Context) error {
	up := c.Up()
	hash := uint64(0)
	for i, n := range up {
		r, err := n.ring(ctx)
		switch {
		case err != nil:
			return fmt.Errorf("%s: %w", n.Name, err)
		case len(r.Members) != len(up):
			return fmt.Errorf("%s knows %d members, want %d", n.Name, len(r.Members), len(up))
		case r.View != nil && !r.View.HasLease:
			return fmt.Errorf("%s has no lease", n.Name)
		case r.View != nil && len(r.View.Members) != len(up):
			return fmt.Errorf("the view of %s has %d members, want %d", n.Name, len(r.View.Members), len(up))
		case i > 0 && r.Hash != hash:
			return fmt.Errorf("%s and %s have different rings", n.Name, up[0].Name)
		}
		hash = r.Hash
		if n.Seeds != nil && len(n.Seeds) == 0 { // without gossip, members have no names
			continue
		}
		addrs := map[string]string{}
		for _, m := range r.Members {
			addrs[m.Name] = m.GossipAddr
		}
		for _, other := range up {
			if addrs[other.Name] != other.GossipAddr() {
				return fmt.Errorf("%s has the address %q for %s, want %s", n.Name, addrs[other.Name], other.Name, other.GossipAddr())
			}
		}
	}
	return nil
}

// Owners returns a function that returns the owner of a key, according to the current ring.
func (c *Cluster) Owners(ctx context.Context) (owner func(key string) *Node, err error) {
	up := c.Up()
	if len(up) == 0 {
		return nil, errors.New("no member is up")
	}
	page, err := up[0].ring(ctx)
	if err != nil {
		return nil, err
	}
	var members []hashring.Member
	for _, m := range page.Members {
		if !m.Draining {
			members = append(members, hashring.Member{Name: m.Name, Weight: m.Weight})
		}
	}
	ring, namespace := hashring.New(members...), hashring.NewNamespace(c.cfg.Group)
	nodes := map[string]*Node{}
	for _, n := range up {
		nodes[n.Name] = n
	}
	return func(key string) *Node { return nodes[ring.Members()[ring.Owner(namespace.Hash(key))].Name] }, nil
}

// Metrics reads the node's metrics.
func (n *Node) Metrics(ctx context.Context) (metrics.Page, error) {
	page, err := n.page(ctx, "/metrics")
	if err != nil {
		return nil, err
	}
	return metrics.Parse(bytes.NewReader(page))
}

// Sample reads the figures that are recorded over time.
func (n *Node) Sample(ctx context.Context) (timeline.Sample, error) {
	m, err := n.Metrics(ctx)
	if err != nil {
		return timeline.Sample{}, err
	}
	s := timeline.Sample{
		Node: n.Name, Members: int(m.Sum("p2pcache_members")),
		Goroutines: int(m.Sum("go_goroutines")), Heap: int64(m.Sum("go_memstats_heap_inuse_bytes")),
	}
	p, err := n.proc()
	if err == nil {
		s.Files, err = p.FileDescriptorsLen()
	}
	if err == nil {
		s.Resident, _, err = n.Resident()
	}
	return s, err
}

// Resident returns the resident memory of the process in bytes: now, and at most so far.
func (n *Node) Resident() (now, peak int64, err error) {
	p, err := n.proc()
	if err != nil {
		return 0, 0, err
	}
	status, err := p.NewStatus()
	return int64(status.VmRSS), int64(status.VmHWM), err
}

// proc returns the kernel's files about the process.
func (n *Node) proc() (procfs.Proc, error) { return procfs.NewProc(n.latest().cmd.Process.Pid) }

// crash matches log lines that a node writes only if it has a bug.
var crash = regexp.MustCompile(`panic:|DATA RACE|fatal error:|goroutine 1 \[`)

// Crashes returns the log lines of all nodes that report a panic, a data race or a fatal error.
func (c *Cluster) Crashes() ([]string, error) {
	var found []string
	for _, n := range c.Nodes() {
		lines, err := grep(c.logFile(n), crash.MatchString)
		if err != nil && !os.IsNotExist(err) {
			return nil, err
		}
		for _, line := range lines {
			found = append(found, n.Name+": "+line)
		}
	}
	return found, nil
}

// Logged counts the lines in the node's log that contain all of some texts.
func (n *Node) Logged(texts ...string) int {
	lines, _ := grep(n.cluster.logFile(n), func(line string) bool { // there may be no log yet
		for _, text := range texts {
			if !strings.Contains(line, text) {
				return false
			}
		}
		return true
	})
	return len(lines)
}

// grep returns the lines of a file that match.
func grep(path string, match func(line string) bool) (found []string, err error) {
	text, err := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		if match(line) {
			found = append(found, strings.TrimSpace(line))
		}
	}
	return found, err
}

func (n *Node) lastLogLine() string {
	text, _ := os.ReadFile(n.cluster.logFile(n)) // there may be no log yet
	text = bytes.TrimSpace(text)
	return string(text[bytes.LastIndexByte(text, '\n')+1:])
}
