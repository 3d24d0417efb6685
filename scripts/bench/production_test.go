package bench

import (
	"crypto/rand"
	"flag"
	"fmt"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// The ways to use p2pcache.
const (
	protocol = "protocol" // one program asks the members by memcached's protocol
	embedded = "embedded" // each program is a member
)

var (
	workloadsFlag   = flag.String("workloads", "52,29,14,37,12,"+readsOnly, "production workloads of the smallest cluster, or none")
	largerFlag      = flag.String("larger", "29", "production workloads of the larger clusters, or none")
	keysFlag        = flag.Int("keys", 10_000, "number of keys in production workloads")
	delayedFlag     = flag.String("delayed", "29", "production workloads with a delay between the hosts, or none")
	rttFlag         = flag.Duration("rtt", 500*time.Microsecond, "that delay, for a round trip")
	modesFlag       = flag.String("modes", embedded+","+protocol, "ways to use p2pcache in the production workloads")
	concurrencyFlag = flag.Int("concurrency", 48, "callers of all programs together, in production workloads")
	warmUpFlag      = flag.Duration("warm-up", 700*time.Millisecond, "of each system, before each production workload")
	rateFlag        = flag.Float64("rate", 2000, "requests a second of all programs together, for the p99")
	roundFlag       = flag.Int("round", 1, "number of the round, which decides the owners of the keys in production workloads")
)

var (
	secretFlag  = boolFlag("secret", "true gives the embedded nodes of production workloads a secret, without encryption")
	encryptFlag = boolFlag("encrypt", "true gives them a secret, with encryption")
)

// boolFlag is no flag.Bool, because bench.sh passes a value as an argument of its own.
func boolFlag(name, usage string) *bool {
	value := new(bool)
	flag.Func(name, usage, func(text string) (err error) {
		*value, err = strconv.ParseBool(text)
		return err
	})
	return value
}

// BenchmarkProduction sends the requests of production caches to p2pcache and to what a user would
// pick instead. The smallest cluster also runs with a delay between its hosts.
func BenchmarkProduction(b *testing.B) {
	sizes, modes := countsOf(b, "members", *membersFlag, 2), strings.Split(*modesFlag, ",")
	near, far := trafficOf(b, *workloadsFlag), trafficOf(b, *delayedFlag)
	slices.Sort(sizes)
	if slices.ContainsFunc(modes, func(mode string) bool { return mode != protocol && mode != embedded }) {
		b.Fatalf("-modes %s: want %s or %s", *modesFlag, protocol, embedded)
	}
	if *encryptFlag && slices.Contains(modes, protocol) {
		b.Fatalf("-encrypt is only for embedded nodes: add -modes %s", embedded)
	}
	for _, mode := range modes {
		compareProduction(b, mode, sizes[0], 0, near)
		compareProduction(b, mode, sizes[0], *rttFlag, far)
		for _, members := range sizes[1:] {
			compareProduction(b, mode, members, 0, trafficOf(b, *largerFlag))
		}
	}
}

func trafficOf(b *testing.B, names string) (chosen []Traffic) {
	if names == "none" {
		return nil
	}
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(productionTraffic, func(t Traffic) bool { return t.Name == name })
		if i < 0 {
			b.Fatalf("no workload is called %q: want some of %s, or none", name, flag.Lookup("workloads").DefValue)
		}
		chosen = append(chosen, productionTraffic[i].withKeys())
	}
	return chosen
}

// compareProduction starts each system once, for all workloads.
func compareProduction(b *testing.B, mode string, members int, rtt time.Duration, workloads []Traffic) {
	if mode == protocol {
		workloads = slices.DeleteFunc(slices.Clone(workloads), func(t Traffic) bool { return t.Name == readsOnly })
	}
	if len(workloads) == 0 {
		return
	}
	b.Run(fmt.Sprintf("mode=%s/members=%d/rtt=%gms", mode, members, 1000*rtt.Seconds()), func(b *testing.B) {
		defer stopSystems()
		var hosts *network
		if rtt > 0 {
			var err error
			if hosts, err = newNetwork(b, rtt); err != nil {
				fmt.Fprintln(os.Stderr, "bench: skipping the delay between hosts, which needs root and ip:", err)
				b.SkipNow()
			}
		}
		setup := Setup{MemberBytes: memberBytes(workloads, members), Encrypt: *encryptFlag}
		if *secretFlag || *encryptFlag {
			setup.Secret = rand.Text()
		}
		all := deployAll(b, hosts, mode, members, setup)
		for _, t := range workloads {
			systems := all
			if t.Name == readsOnly && takesPart("groupcache") {
				d := &deployment{name: "groupcache"}
				d.deploy(b, hosts, mode, members, setup)
				systems = append(slices.Clone(all), d)
			}
			b.Run("workload="+t.Name, func(b *testing.B) { compareTraffic(b, systems, t, *rateFlag) })
		}
	})
}

// compareTraffic measures some systems in turns: as fast as they can, then at a rate unless it is
// 0.
func compareTraffic(b *testing.B, systems []*deployment, t Traffic, rate float64) {
	var all []*measurement
	for _, d := range systems {
		all = append(all, d.prepare(b, t))
	}
	var endProfiles []func()
	for _, m := range all {
		endProfiles = append(endProfiles, m.profile(b))
	}
	for range turns() {
		for _, m := range all {
			m.run()
		}
	}
	for _, end := range endProfiles {
		end()
	}
	measureLatencies(all, rate)
	for _, m := range all {
		reportFor(b, m.name, m.figures())
	}
}

// measureLatencies gives some systems turns at a rate, unless that is 0.
func measureLatencies(all []*measurement, rate float64) {
	if rate <= 0 {
		return
	}
	for range turns() {
		for _, m := range all {
			m.tally.add(m.turn(rate))
		}
	}
}

// deployment is the processes of one system.
type deployment struct {
	name                string
	baseline            string // the program of another build; empty for this one
	onLoopback          bool
	seed                string // the gossip address of a server of p2pcache
	apps                []*rpc.Client
	appPIDs, serverPIDs []int
}

func deployAll(b *testing.B, hosts *network, mode string, members int, setup Setup) []*deployment {
	systems := []*deployment{{name: p2pcache}}
	rivals := []string{"memcached"}
	if mode == embedded {
		for _, build := range baselines() {
			systems = append(systems, &deployment{name: build.name, baseline: build.program})
		}
		rivals = append(rivals, "rueidis", goRedisCSC)
	}
	for _, name := range rivals {
		if takesPart(name) {
			systems = append(systems, &deployment{name: name})
		}
	}
	for _, d := range systems {
		d.deploy(b, hosts, mode, members, setup)
	}
	return systems
}

// memberName fixes a member's place on the ring. The default name has a random port, which would
// give two clusters of one round different owners of the hottest keys.
func memberName(i int) string { return fmt.Sprint("member-", i) }

// deploy starts the processes.
func (d *deployment) deploy(b *testing.B, hosts *network, mode string, members int, setup Setup) {
	d.onLoopback = hosts == nil
	program := os.Args[0]
	apps := members
	setup.Client = d.name
	if d.baseline != "" {
		program = d.baseline
		setup.Client = p2pcache
	}
	if mode == protocol {
		setup.Client, apps = "memcached", 1
	}
	switch {
	case d.name == "rueidis" || d.name == goRedisCSC: // a single server gets the longest pipelines
		hosts.onNewHost(b, func(ip string) { d.startServer(b, ip, &setup) })
	case d.name == "memcached" || mode == protocol:
		for range members {
			hosts.onNewHost(b, func(ip string) { d.startServer(b, ip, &setup) })
		}
	}
	addresses := make([]string, apps)
	for i := range apps {
		hosts.onNewHost(b, func(ip string) {
			c, err := startBuild(program, appProgram, "")
			if err != nil {
				b.Fatal(err)
			}
			d.apps, d.appPIDs, setup.IP = append(d.apps, rpc.NewClient(c)), append(d.appPIDs, c.pid), ip
			setup.Name = memberName(i)
			if err := d.apps[i].Call("App.Open", setup, &addresses[i]); err != nil {
				b.Fatal(err)
			}
		})
	}
	if d.baseline != "" {
		d.checkBaseline(b, setup)
	}
	d.each(b, func(_ int, app *rpc.Client) error { return app.Call("App.Join", addresses, nil) })
}

// checkBaseline fails if the other build ignores a part of the Setup, and so does other work.
func (d *deployment) checkBaseline(b *testing.B, s Setup) {
	var known Setup
	err := d.apps[0].Call("App.Echo", s, &known)
	if err != nil || known.Name != s.Name || known.Encrypt != s.Encrypt {
		b.Fatalf("-baseline %s was built from an older benchmark; use bench.sh --baseline COMMIT", d.baseline)
	}
}

// startServer starts a server of the system, and adds it to a Setup.
func (d *deployment) startServer(b *testing.B, ip string, s *Setup) {
	port := unusedPort(b)
	address := net.JoinHostPort(ip, port)
	s.Servers = append(s.Servers, address)
	if d.name == p2pcache {
		args := []string{"--listen", ip + ":0", "--gossip", ip + ":0", "--memcached", address}
		args = append(args, "--name", memberName(len(s.Members)))
		args = append(args, "--insecure", "--memcached-insecure") // see nodeClient
		if d.seed != "" {
			args = append(args, "--join", d.seed)
		}
		m := startMemberWith(b, fmt.Sprint(s.MemberBytes>>20, "MiB"), args...)
		s.Members, d.serverPIDs, d.seed = append(s.Members, m.listen), append(d.serverPIDs, m.pid), m.gossip
		return
	}
	cmd := exec.Command("memcached", memcachedArgs(ip, port)...)
	if d.name == "rueidis" || d.name == goRedisCSC {
		cmd = exec.Command("redis-server", append(redisArgs(ip, port), "--protected-mode", "no")...)
	}
	if err := start(cmd); err != nil {
		b.Fatal(err)
	}
	d.serverPIDs = append(d.serverPIDs, cmd.Process.Pid)
}

// usedPorts may look free, because their servers do not listen yet.
var usedPorts = map[string]bool{}

func unusedPort(b testing.TB) string {
	for {
		if _, port, _ := strings.Cut(freeAddress(b), ":"); !usedPorts[port] {
			usedPorts[port] = true
			return port
		}
	}
}

// each makes a call to all Apps at once, and waits.
func (d *deployment) each(b testing.TB, call func(i int, app *rpc.Client) error) {
	var calls errgroup.Group
	for i, app := range d.apps {
		calls.Go(func() error { return call(i, app) })
	}
	if err := calls.Wait(); err != nil {
		b.Fatalf("%s: %v", d.name, err)
	}
}

// callers returns the number of callers in each App.
func (d *deployment) callers() int { return max(1, *concurrencyFlag/len(d.apps)) }

// measurement is one workload on one system.
type measurement struct {
	*deployment
	b     testing.TB
	tally Tally
	// These are of the turns without a fixed rate.
	took, appCPU, serverCPU time.Duration
	segments                uint64
	gets                    Sources
}

// prepare stores all keys, and warms up.
func (d *deployment) prepare(b *testing.B, t Traffic) *measurement {
	d.each(b, func(_ int, app *rpc.Client) error { return app.Call("App.Use", t, nil) })
	writes := filepath.Join(b.TempDir(), "writes")
	d.each(b, func(_ int, app *rpc.Client) error { return app.Call("App.ShareWrites", writes, nil) })
	d.each(b, func(i int, app *rpc.Client) error {
		return app.Call("App.Fill", Share{Index: i, Of: len(d.apps), Callers: d.callers()}, nil)
	})
	m := &measurement{deployment: d, b: b}
	m.warmUp()
	return m
}

func (m *measurement) warmUp() {
	for end := time.Now().Add(*warmUpFlag); !testing.Short() && time.Now().Before(end); {
		m.turn(0)
	}
}

// profile profiles the CPU time and the allocations of the first App if -test.cpuprofile is given.
// The servers are not profiled.
func (d *deployment) profile(b *testing.B) (end func()) {
	file := flag.Lookup("test.cpuprofile").Value.String()
	if file == "" {
		return func() {}
	}
	call := func(method, file string) { must(b, d.apps[0].Call(method, file, nil)) }
	row := strings.ReplaceAll(strings.TrimPrefix(b.Name(), "Benchmark"), "/", "-")
	prefix := filepath.Join(filepath.Dir(file), row+"-"+d.name)
	call("App.WriteAllocations", prefix+".allocs-base.pprof")
	call("App.Profile", prefix+".cpu.pprof")
	return func() {
		call("App.Profile", "")
		call("App.WriteAllocations", prefix+".allocs.pprof")
	}
}

// turn has all Apps make requests for one turn, at a rate unless that is 0.
func (m *measurement) turn(rate float64) (sum Tally) {
	t := Turn{Begin: time.Now(), Callers: m.callers(), Rate: rate / float64(len(m.apps))}
	if rate > 0 {
		t.Begin = t.Begin.Add(turnTime / 10) // no request is due before its App knows of the turn
	}
	t.End = t.Begin.Add(turnTime)
	tallies := make([]Tally, len(m.apps))
	m.each(m.b, func(i int, app *rpc.Client) error { return app.Call("App.Run", t, &tallies[i]) })
	for _, tally := range tallies {
		sum.add(tally)
	}
	return sum
}

// run measures one turn without a fixed rate.
func (m *measurement) run() {
	gets, segments := m.sources(), sentSegments()
	apps, servers, began := exactCPUTime(m.b, m.appPIDs), exactCPUTime(m.b, m.serverPIDs), time.Now()
	m.tally.add(m.turn(0))
	m.took += time.Since(began)
	m.appCPU += exactCPUTime(m.b, m.appPIDs) - apps
	m.serverCPU += exactCPUTime(m.b, m.serverPIDs) - servers
	m.segments += sentSegments() - segments
	after := m.sources()
	m.gets.All += after.All - gets.All
	m.gets.Local += after.Local - gets.Local
}

// sources adds up the Sources of all Apps.
func (m *measurement) sources() (sum Sources) {
	if !m.isP2pcache() {
		return Sources{}
	}
	for _, app := range m.apps {
		var s Sources
		if err := app.Call("App.Sources", struct{}{}, &s); err != nil {
			m.b.Fatal(err)
		}
		sum.All, sum.Local = sum.All+s.All, sum.Local+s.Local
	}
	return sum
}

// sentSegments returns how many TCP segments all processes in this network namespace have sent,
// or 0 if the kernel does not say.
func sentSegments() uint64 {
	// /proc/net is that of the main thread, which may have been left in the namespace of a host.
	text, _ := os.ReadFile("/proc/thread-self/net/snmp")
	column := -1 // a line of names comes before the line of values
	for line := range strings.Lines(string(text)) {
		switch fields := strings.Fields(line); {
		case !strings.HasPrefix(line, "Tcp:"):
		case column < 0:
			column = slices.Index(fields, "OutSegs")
		case column < len(fields):
			n, _ := strconv.ParseUint(fields[column], 10, 64)
			return n
		}
	}
	return 0
}

// exactCPUTime reads the CPU clocks of some processes. The 10 ms steps of /proc are too coarse for
// a turn.
func exactCPUTime(b testing.TB, pids []int) (sum time.Duration) {
	for _, pid := range pids {
		cpu, err := cpuClock(pid)
		if err != nil {
			b.Fatalf("process %d: %v", pid, err)
		}
		sum += cpu
	}
	return sum
}

func cpuClock(pid int) (time.Duration, error) {
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|2), &t) // as clock_getcpuclockid(3)
	return time.Duration(t.Nano()), err
}

func (m *measurement) figures() map[string]float64 {
	if m.tally.Hits == 0 {
		m.b.Fatalf("%s: none of %d gets found a value", m.name, m.tally.Gets)
	}
	operations := float64(m.tally.Operations)
	figures := map[string]float64{
		"ops/s":     operations / m.took.Seconds(),
		"cpu-ns/op": float64(m.appCPU+m.serverCPU) / operations,
		"hits-%":    100 * float64(m.tally.Hits) / float64(m.tally.Gets),
	}
	figures["stale-reads/million"] = 1e6 * float64(m.tally.Stale) / float64(m.tally.Gets)
	if len(m.serverPIDs) > 0 {
		figures["server-cpu-ns/op"] = float64(m.serverCPU) / operations
	}
	if m.onLoopback && m.segments > 0 { // other hosts have counters of their own
		figures["segments/op"] = float64(m.segments) / operations
	}
	if m.gets.All > 0 {
		figures["local-%"] = 100 * float64(m.gets.Local) / float64(m.gets.All)
	}
	m.tally.addPercentiles(figures)
	return figures
}
