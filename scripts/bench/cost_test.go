package bench

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/p2pcache/p2pcache/node"
)

// member is a process of the command.
type member struct {
	listen, gossip string
	pid            int
}

var readyLine = regexp.MustCompile(`^ready .*listen=(\S+) gossip=(\S+)`)

// startMember starts a member of a cluster that has a small group.
func startMember(b *testing.B, args ...string) member {
	b.Helper()
	return startMemberWith(b, "16MiB", args...)
}

// startMemberWith is startMember for a group with another size and options.
func startMemberWith(b testing.TB, options string, args ...string) member {
	b.Helper()
	return startMemberOf(b, filepath.Join(*binFlag, p2pcache), options, args...)
}

// startMemberOf is startMemberWith for any build of the command.
func startMemberOf(b testing.TB, program, options string, args ...string) member {
	b.Helper()
	if *binFlag == "" {
		b.Skip("-bin is not given")
	}
	cmd := exec.Command(program, append([]string{
		"serve", "--listen", "127.0.0.1:0", "--log-level", "error",
		"--group", remoteGroup + "=" + options,
	}, args...)...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = start(cmd)
	}
	if err != nil {
		b.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	ready := readyLine.FindStringSubmatch(line)
	if ready == nil {
		b.Fatalf("the member said %q, %v", line, err)
	}
	return member{listen: ready[1], gossip: ready[2], pid: cmd.Process.Pid}
}

// usage is what a process takes.
type usage struct {
	files, bytes int
	seconds      float64 // of a processor
}

func usageOf(b testing.TB, pid int) usage {
	b.Helper()
	p, err := procfs.NewProc(pid)
	if err != nil {
		b.Fatal(err)
	}
	files, err := p.FileDescriptorsLen()
	if err != nil {
		b.Fatal(err)
	}
	stat, err := p.Stat()
	if err != nil {
		b.Fatal(err)
	}
	return usage{files, stat.ResidentMemory(), stat.CPUTime()}
}

// BenchmarkConnections opens many connections to a server, and reports how much memory each takes
// there. A connection makes one request, and is idle then.
func BenchmarkConnections(b *testing.B) {
	http := "GET /_gocache/" + remoteGroup + "/key HTTP/1.1\r\nHost: localhost\r\n\r\n"
	for _, s := range []struct {
		protocol, peer string
		start          func() (address string, pid int)
		request        string // if empty, a Client of package node makes it
	}{
		{"HTTP", p2pcache, func() (string, int) { return startAlone(b, "") }, http},
		{"node.Client", p2pcache, func() (string, int) { return startAlone(b, "") }, ""},
		{"memcached", p2pcache, func() (string, int) { return startAlone(b, "--memcached") }, "get key\r\n"},
		{"memcached", "memcached", func() (string, int) { return startFirst(b, startMemcached) }, "get key\r\n"},
		{"Redis", "redis", func() (string, int) { return startFirst(b, startRedis) }, "GET key\r\n"},
	} {
		b.Run("protocol="+s.protocol+"/peer="+s.peer, func(b *testing.B) {
			connections := 2000 // memcached takes no more with its usual settings
			if testing.Short() {
				connections = 500
			}
			address, pid := s.start()
			defer stopSystems()
			before := usageOf(b, pid)
			for range connections {
				if s.request == "" {
					getOnce(b, address)
				} else {
					ask(b, address, s.request)
				}
			}
			after := usageOf(b, pid)
			// The connection that found the server ready may have been counted, and closed since.
			if opened := after.files - before.files; opened < connections-1 {
				b.Fatalf("%d connections are open, want %d", opened, connections)
			} else {
				b.ReportMetric(float64(after.bytes-before.bytes)/float64(opened), "B/conn")
			}
			b.ReportMetric(0, "ns/op") // of no interest
		})
	}
}

// startAlone starts a node without others. If flag is not empty, it names the listener whose
// address is returned.
func startAlone(b *testing.B, flag string) (address string, pid int) {
	b.Helper()
	if flag == "" {
		m := startMember(b, "--gossip", "off")
		return m.listen, m.pid
	}
	address = freeAddress(b)
	return address, startMember(b, "--gossip", "off", flag, address).pid
}

func freeAddress(b testing.TB) string {
	b.Helper()
	port, err := freePort()
	if err != nil {
		b.Fatal(err)
	}
	return "127.0.0.1:" + port
}

func startFirst(b *testing.B, start func() ([]system, error)) (address string, pid int) {
	b.Helper()
	all, err := start()
	if err != nil {
		b.Fatal(err)
	}
	return all[0].address, all[0].pid
}

// ask makes a request over a new connection, which stays open until the benchmark ends.
func ask(b *testing.B, address, request string) {
	b.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { conn.Close() })
	if _, err := conn.Write([]byte(request)); err != nil {
		b.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1024)); err != nil {
		b.Fatal(err)
	}
}

// getOnce has a new Client make a request.
func getOnce(b *testing.B, address string) {
	b.Helper()
	c, err := node.NewClient(node.ClientConfig{Server: address})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.Close)
	if _, err := c.GetMany(context.Background(), remoteGroup, []string{"key"}); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkMembers reports what an idle member takes that has exchanged values with all others of
// its cluster. Those run in this process, which takes less memory.
func BenchmarkMembers(b *testing.B) {
	sizes := []int{3, 30}
	if testing.Short() {
		sizes = sizes[:1]
	}
	for _, size := range sizes {
		b.Run(fmt.Sprintf("members=%d/peer=%s", size, p2pcache), func(b *testing.B) {
			others, stop := startNodes(b, size-1)
			defer stop()
			m := startMember(b, "--gossip", "127.0.0.1:0", "--join", others[0].Self().GossipAddr)
			defer stopSystems()
			// On a small machine, many nodes do not all answer in time at first.
			for until := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Second) {
				err := exchange(b.Context(), m, others)
				if err == nil {
					break
				}
				if time.Now().After(until) {
					b.Fatal(err)
				}
			}
			// Entries may still be handed over, and gossip about many joins takes a while to end.
			time.Sleep(5*time.Second + time.Duration(size)*150*time.Millisecond)
			const idle = 10 * time.Second
			before := usageOf(b, m.pid)
			time.Sleep(idle)
			after := usageOf(b, m.pid)
			b.ReportMetric(float64(after.files), "files")
			b.ReportMetric(float64(after.bytes), "B")
			b.ReportMetric(100*(after.seconds-before.seconds)/idle.Seconds(), "cpu-%")
			b.ReportMetric(0, "ns/op") // of no interest
		})
	}
}

// startNodes starts a cluster in this process. Call stop when it is no longer needed.
//
// The members join one by one: ten at a time kept two cores so busy that the joins failed.
func startNodes(b testing.TB, count int) (nodes []*node.Node, stop func()) {
	b.Helper()
	stop = func() {
		var all sync.WaitGroup
		defer all.Wait()
		for _, n := range nodes {
			all.Go(func() { n.Close() })
		}
	}
	for i := range count {
		n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
		if err == nil {
			nodes = append(nodes, n)
			_, err = n.NewGroup(remoteGroup, node.GroupConfig{})
		}
		if err == nil && i > 0 {
			err = n.Join(b.Context(), nodes[0].Self().GossipAddr)
		}
		if err != nil {
			stop()
			b.Fatal(err)
		}
	}
	return nodes, stop
}

// exchange sets a value at each member of the cluster. Then m gets all of them, and each other node
// gets the one that m holds. That opens all connections.
func exchange(ctx context.Context, m member, others []*node.Node) error {
	keyAt := keyOfEachMember(others[0], len(others)+1)
	if len(keyAt) <= len(others) {
		return fmt.Errorf("%d members are on the ring, want %d", len(keyAt), len(others)+1)
	}
	c, err := node.NewClient(node.ClientConfig{Server: m.listen})
	if err != nil {
		return err
	}
	defer c.Close()
	keys := slices.Collect(maps.Values(keyAt))
	for _, key := range keys {
		if err := c.Set(ctx, remoteGroup, key, node.Value{Data: []byte(strings.Repeat("v", smallLength))}); err != nil {
			return err
		}
	}
	if found, err := c.GetMany(ctx, remoteGroup, keys); err != nil || len(found) < len(keys) {
		return fmt.Errorf("the member found %d of %d values: %v", len(found), len(keys), err)
	}
	for _, n := range others {
		g, _ := n.Group(remoteGroup)
		if _, err := g.Get(ctx, keyAt[m.listen]); err != nil {
			return fmt.Errorf("a node gets the member's value: %w", err)
		}
	}
	return nil
}

// keyOfEachMember returns a key that each member on n's ring owns, by the member's HTTP address.
func keyOfEachMember(n *node.Node, members int) map[string]string {
	keyAt := make(map[string]string)
	for _, key := range keyNames(0, 50*members) {
		keyAt[n.Owners(remoteGroup, key, 1)[0].HTTPAddr] = key
	}
	return keyAt
}
