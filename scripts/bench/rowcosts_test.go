package bench

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"net/rpc"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// deployRows deploys p2pcache, its baselines, and those of some rivals that take part.
func deployRows(b *testing.B, members int, common RowSetup, rivals ...string) []*deployment {
	b.Cleanup(stopSystems)
	all := withRivals(rivals)
	for _, d := range all {
		setup, apps := common, 1
		setup.Client = d.name
		switch {
		case d.isP2pcache():
			setup.Client, apps = p2pcache, members
		case d.isRueidis():
			setup.Servers = []string{d.startRedisWithReplicas(b, max(1, setup.Replicas))}
		}
		d.startRowApps(b, cmp.Or(d.baseline, os.Args[0]), setup, apps)
	}
	return all
}

// withRivals returns deployments without processes.
func withRivals(rivals []string) []*deployment {
	all := []*deployment{{name: p2pcache}}
	for _, build := range baselines() {
		all = append(all, &deployment{name: build.name, baseline: build.program})
	}
	for _, name := range rivals {
		if takesPart(name) {
			all = append(all, &deployment{name: name})
		}
	}
	return all
}

func (d *deployment) isP2pcache() bool { return d.name == p2pcache || d.baseline != "" }

func (d *deployment) isRueidis() bool { return d.name == "rueidis" || d.name == rueidisAsync }

// startRedisWithReplicas starts so many servers, and returns the address of the primary.
func (d *deployment) startRedisWithReplicas(b *testing.B, servers int) (primary string) {
	for range servers {
		address, pid, err := startServer("redis-server", func(port string) []string {
			args := append(redisArgs("127.0.0.1", port), "--dir", b.TempDir(), "--repl-diskless-sync-delay", "0")
			if ip, port, err := net.SplitHostPort(primary); err == nil {
				args = append(args, "--replicaof", ip, port)
			}
			return args
		})
		must(b, err)
		d.serverPIDs = append(d.serverPIDs, pid)
		primary = cmp.Or(primary, address)
	}
	return primary
}

func (d *deployment) startRowApps(b *testing.B, program string, setup RowSetup, apps int) {
	addresses := make([]string, apps)
	for i := range apps {
		c, err := startBuild(program, appProgram, "")
		must(b, err)
		d.apps = append(d.apps, rpc.NewClient(c))
		d.appPIDs = append(d.appPIDs, c.pid)
		setup.Name, setup.IP = memberName(i), "127.0.0.1"
		must(b, d.apps[i].Call("App.OpenRows", setup, &addresses[i]))
	}
	if apps > 1 {
		d.each(b, func(_ int, app *rpc.Client) error { return app.Call("App.Join", addresses, nil) })
	}
}

// do has the first App do a Job, and fails unless all together load each key so many times.
func (d *deployment) do(b *testing.B, j Job, loads int) (c cost) {
	before, originLoads := d.work(b), rowLoads.Load() // an HTTP origin is in this process
	apps, servers := d.idleCPUTime(b)
	if err := d.apps[0].Call("App.Do", j, nil); err != nil {
		b.Fatalf("%s: %s: %v", d.name, j.Operation, err)
	}
	c.appCPU, c.serverCPU = d.idleCPUTime(b)
	c.appCPU -= apps
	c.serverCPU -= servers
	c.keys, c.Work = j.Keys, d.work(b).minus(before)
	c.Loads += rowLoads.Load() - originLoads
	if want := uint64(loads * j.Keys); c.Loads != want {
		b.Fatalf("%s: %s of %d keys made %d loads, want %d", d.name, j.Operation, j.Keys, c.Loads, want)
	}
	return c
}

// idleCPUTime reads the CPU clocks once the processes are idle, or after a second. So a Job pays
// for what it leaves to the background, such as a garbage collection.
func (d *deployment) idleCPUTime(b *testing.B) (apps, servers time.Duration) {
	const interval = 10 * time.Millisecond
	for range time.Second / interval {
		last := apps + servers
		apps, servers = exactCPUTime(b, d.appPIDs), exactCPUTime(b, d.serverPIDs)
		if apps+servers-last < interval/10 {
			break
		}
		time.Sleep(interval)
	}
	return apps, servers
}

// cost is what Jobs have taken in all processes of a system.
type cost struct {
	keys              int
	appCPU, serverCPU time.Duration
	Work
}

func (c cost) plus(other cost) cost {
	return cost{c.keys + other.keys, c.appCPU + other.appCPU, c.serverCPU + other.serverCPU, c.Work.plus(other.Work)}
}

func (c cost) figures(d *deployment) map[string]float64 {
	keys := float64(c.keys)
	figures := map[string]float64{"cpu-ns/key": float64(c.appCPU+c.serverCPU) / keys}
	if c.Loads > 0 {
		figures["loads/key"] = float64(c.Loads) / keys
	}
	switch {
	case d.isRueidis(): // it is compared with embedded members, which have no servers
	case len(d.serverPIDs) > 0:
		figures["server-cpu-ns/key"] = float64(c.serverCPU) / keys
	default:
		figures["allocs/key"] = float64(c.Allocations) / keys
		figures["goroutines/key"] = math.Round(100*float64(c.Goroutines)/keys) / 100 // hides the callers
	}
	if len(d.apps) > 1 {
		figures["peer-requests/key"] = float64(c.PeerRequests) / keys
	}
	return figures
}

// usedIDs is the highest id of a row that this process has given to a Job.
var usedIDs = 1_000_000 // so that all ids have about the same length

// withNewRows returns the Job for rows that no system has seen.
func (j Job) withNewRows() Job {
	j.From = usedIDs + 1
	usedIDs += j.Keys
	return j
}

// readBy returns a Job that reads each of the same rows once, as quickly as an operation can.
func (j Job) readBy(operation string) Job {
	read := Job{Operation: operation, From: j.From, Keys: j.Keys, Batch: 1, Callers: 16}
	if strings.Contains(operation, "GetMany") {
		read.Batch, read.Callers = manyKeys, 4
	}
	return read
}

// rowTurn does a Job, with what prepares and checks it, and returns the cost of the Job alone.
type rowTurn func(b *testing.B, d *deployment, j Job) cost

// compareCosts gives each system turns with the same Job, for new rows in each turn, and reports
// what turn returns. The first turn warms up.
func compareCosts(b *testing.B, name string, all []*deployment, j Job, turn rowTurn) {
	b.Run(name, func(b *testing.B) {
		first := j.withNewRows()
		for _, d := range all {
			turn(b, d, first)
			defer d.profile(b)()
		}
		sums := make([]cost, len(all))
		for range turns() {
			next := j.withNewRows()
			for i, d := range all {
				sums[i] = sums[i].plus(turn(b, d, next))
			}
		}
		for i, d := range all {
			reportFor(b, d.name, sums[i].figures(d))
		}
	})
}

// warm reads new rows twice, because package memo fetches their tags only for the first hit.
func (d *deployment) warm(b *testing.B, read Job) {
	d.do(b, read, 1)
	d.do(b, read, 0)
}

// missing is a turn in which each key is loaded once.
func missing(b *testing.B, d *deployment, j Job) cost { return d.do(b, j, 1) }

// removing returns a turn in which keys that were read must be loaded again after the Job.
func removing(read string) rowTurn {
	return func(b *testing.B, d *deployment, j Job) cost {
		d.warm(b, j.readBy(read))
		removals := d.do(b, j, 0)
		d.do(b, j.readBy(read), 1)
		return removals
	}
}

// storing returns a turn after which each key must be read without a load.
func storing(read string) rowTurn {
	return func(b *testing.B, d *deployment, j Job) cost {
		writes := d.do(b, j, 0)
		d.do(b, j.readBy(read), 0)
		return writes
	}
}

// hitting returns a turn that draws its keys from the same rows each time, and loads none of them.
func hitting(rows int, read string) rowTurn {
	held := Job{Keys: rows}.withNewRows()
	isFilled := make(map[*deployment]bool)
	return func(b *testing.B, d *deployment, j Job) cost {
		if !isFilled[d] {
			d.warm(b, held.readBy(read))
			isFilled[d] = true
		}
		j.From, j.Among = held.From, rows
		return d.do(b, j, 0)
	}
}

// BenchmarkLocalMiss gets new keys from a single member. The caches are so small that the first
// turn fills them. While a heap grows, page faults would hide the difference between the systems.
func BenchmarkLocalMiss(b *testing.B) {
	all := deployRows(b, 1, RowSetup{Setup: Setup{MemberBytes: 4 << 20}}, "groupcache")
	for _, operation := range []string{groupGet, dropInGet} {
		for _, context := range []string{"background", "cancelable"} {
			j := Job{Operation: operation, Keys: 40_000, Batch: 1, Callers: 1, CanEnd: context == "cancelable"}
			compareCosts(b, "call="+operation+"/context="+context, all, j, missing)
		}
	}
}

// BenchmarkMemoMiss gets new keys through one member of a cluster.
func BenchmarkMemoMiss(b *testing.B) {
	for _, members := range countsOf(b, "members", *membersFlag, 1) {
		all := deployRows(b, members, RowSetup{}, "rueidis")
		for _, j := range []Job{
			{Operation: memoGet, Keys: 1600, Batch: 1},
			{Operation: memoGetMany, Keys: 4800, Batch: manyKeys},
			{Operation: memoGetUUIDs, Keys: 4800, Batch: manyKeys},
		} {
			for _, j.Callers = range callerCounts(b) {
				name := fmt.Sprintf("members=%d/call=%s/callers=%d", members, j.Operation, j.Callers)
				compareCosts(b, name, all, j, missing)
			}
		}
		stopSystems()
	}
}

// BenchmarkMemoMemory reports how much the resident memory of all processes grows for each row that
// one member reads once, and twice. The rows are so few that a cache of the default size evicts
// none.
func BenchmarkMemoMemory(b *testing.B) {
	const rows = 50_000
	for _, d := range deployRows(b, shopReplicas, RowSetup{}, "rueidis") {
		d.do(b, Job{Keys: rows / 10}.withNewRows().readBy(memoGetMany), 1) // for connections and buffers
		before, j := d.residentBytes(b), Job{Keys: rows}.withNewRows().readBy(memoGetMany)
		for earlier, loads := range []int{1, 0} {
			d.do(b, j, loads)
			grown := d.residentBytes(b) - before
			name := fmt.Sprintf("rows=%d/reads=%d/peer=%s", rows, earlier+1, d.name)
			reportAs(b, name, map[string]float64{"B/entry": float64(grown) / rows})
		}
	}
}

func (d *deployment) residentBytes(b *testing.B) (sum int) {
	d.each(b, func(_ int, app *rpc.Client) error { return app.Call("App.FreeMemory", struct{}{}, nil) })
	for _, pid := range slices.Concat(d.appPIDs, d.serverPIDs) {
		sum += usageOf(b, pid).bytes
	}
	return sum
}

// manyRows is the number of rows in BenchmarkManyRows.
const manyRows = 200_000

// BenchmarkManyRows has one member get random rows of many that the cluster holds.
func BenchmarkManyRows(b *testing.B) {
	all := deployRows(b, shopReplicas, RowSetup{}, "otter")
	j := Job{Operation: memoGet, Keys: 50_000, Batch: 1, Callers: 1}
	compareCosts(b, fmt.Sprint("rows=", manyRows), all, j, hitting(manyRows, memoGetMany))
}

// BenchmarkRemove invalidates keys that the same member has read.
func BenchmarkRemove(b *testing.B) {
	for _, members := range countsOf(b, "members", *membersFlag, 1) {
		all := deployRows(b, members, RowSetup{}, "rueidis")
		for _, c := range []struct {
			Job
			read string
		}{
			{Job{Operation: groupRemove, Keys: 10_000, Batch: 10_000, Callers: 1}, groupGetMany},
			{Job{Operation: memoRemove, Keys: 10_000, Batch: 10_000, Callers: 1}, memoGetMany},
			{Job{Operation: memoRemove, Keys: 2000, Batch: 1, Callers: 1}, memoGetMany},
		} {
			name := fmt.Sprintf("members=%d/call=%s/keys=%d", members, c.Operation, c.Batch)
			compareCosts(b, name, all, c.Job, removing(c.read))
		}
		stopSystems()
	}
}

// BenchmarkReplicatedSet sets new keys that two servers store.
func BenchmarkReplicatedSet(b *testing.B) {
	for _, members := range countsOf(b, "members", *membersFlag, 2) {
		all := deployRows(b, members, RowSetup{Replicas: 2}, "rueidis", rueidisAsync)
		for _, callers := range callerCounts(b) {
			j := Job{Operation: groupSet, Keys: min(1600*callers, 6400), Batch: 1, Callers: callers}
			name := fmt.Sprintf("members=%d/callers=%d", members, callers)
			compareCosts(b, name, all, j, storing(groupGetMany))
		}
		stopSystems()
	}
}
