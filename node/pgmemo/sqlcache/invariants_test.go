//go:build unix

package sqlcache_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/rpc"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

var operationsFlag = flag.Int("operations", 0, "the least number of operations in the test of invariants")

const (
	processes         = 3
	callersPerProcess = 3

	// Each transfer needs two connections, and PgBouncer has only six.
	maxTransfers = 3
)

// Three processes with two pools each run transfers under locks, get-or-create, a job queue,
// related reads, lists and comparisons with the clock, on few rows. Meanwhile they are killed,
// paused, cut off and left unjoined, another program runs DDL, and the server restarts.
func TestInvariantsHoldUnderFaults(t *testing.T) {
	if testenv.Race {
		testenv.Long(t)
	}
	t.Parallel()
	run := func(t *testing.T, d sqlDriver, port int, options string) {
		server := startServer(t)
		if port == pgtest.BouncerPort {
			server.StartBouncer(t, "app")
		}
		database := newDatabase(t, server, programTables)
		s := &stress{
			t: t, server: server, direct: server.Address(pgtest.Port, "app", database),
			setup:     ProgramSetup{Driver: d.name, DSN: server.Address(port, "app", database) + options},
			transfers: make(chan struct{}, maxTransfers), step: int64(testenv.Size(100, 1000)),
		}
		s.run(int64(max(*operationsFlag, testenv.Size(1, 100_000))))
	}
	for _, d := range testenv.First(1, drivers) {
		t.Run(d.name, func(t *testing.T) { run(t, d, pgtest.Port, "") })
	}
	t.Run("PgBouncer", func(t *testing.T) {
		testenv.Long(t)
		run(t, withPgx, pgtest.BouncerPort, " default_query_exec_mode=exec")
	})
}

// process is a running Program.
type process struct {
	*rpc.Client
	os       *os.Process
	address  string
	isKilled atomic.Bool
}

// stress drives the processes.
type stress struct {
	t      *testing.T
	server *pgtest.Server
	direct string // a DSN without the pooler
	setup  ProgramSetup
	step   int64 // how many operations a fault lasts

	processes [processes]atomic.Pointer[process]
	transfers chan struct{}

	// While isQuiet is set, only the first process writes. The others then get no answer from the
	// database between their hits, so only the lease makes them poll.
	isQuiet atomic.Bool

	isServerDown atomic.Bool
	operations   atomic.Int64
	names        atomic.Int64
	confirmed    [programRows]atomic.Int64 // the versions of the heads
}

func (s *stress) run(operations int64) {
	t := s.t
	for i := range processes {
		s.start(i, i > 0)
	}
	var hits, reads uint64
	for round := 0; s.operations.Load() < operations && !t.Failed(); round++ {
		s.during(s.awaitHits)
		before := s.repeats()
		s.during(func() {
			for range 3 {
				s.work()
			}
		})
		after := s.repeats()
		hits += after.Hits - before.Hits
		reads += after.Hits + after.Misses + after.Passed - before.Hits - before.Misses - before.Passed

		s.during(func() {
			s.migrate(round)
			s.pause(1)
			s.cut(1)
			s.cut(0, 1, 2)
			s.replace(2)
		})
		s.restartServer(round)
	}
	t.Logf("%d operations; without a fault, %d of %d repeated reads were hits", s.operations.Load(), hits, reads)
	if !t.Failed() && 2*hits < reads {
		t.Error("want half of the repeated reads to be hits")
	}
}

func (s *stress) start(i int, joins bool) {
	t := s.t
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), programVariable+"=1"), failOnOutput{t}
	p := &process{Client: rpc.NewClient(pipes{must(cmd.StdoutPipe())(t), must(cmd.StdinPipe())(t)})}
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it
	p.os = cmd.Process
	setup := s.setup
	if joins {
		setup.Seed = s.processes[0].Load().address
	}
	check(t, p.Call("Program.Start", setup, &p.address))
	s.processes[i].Store(p)
}

// failOnOutput gets the panics of a process, and the reports of the race detector.
type failOnOutput struct{ t *testing.T }

func (f failOnOutput) Write(text []byte) (int, error) {
	f.t.Errorf("a process has written: %s", text)
	return len(text), nil
}

func (s *stress) tell(i int, method string, argument any) {
	check(s.t, s.processes[i].Load().Call("Program."+method, argument, nil))
}

func (s *stress) repeatsOf(i int) (counts sqlcache.Statement) {
	check(s.t, s.processes[i].Load().Call("Program.Repeats", struct{}{}, &counts))
	return counts
}

func (s *stress) repeats() (sum sqlcache.Statement) {
	for i := range processes {
		counts := s.repeatsOf(i)
		sum.Hits += counts.Hits
		sum.Misses += counts.Misses
		sum.Passed += counts.Passed
	}
	return sum
}

// awaitHits waits for the analyses that follow a start of a process or of the server.
func (s *stress) awaitHits() {
	for i := range processes {
		before := s.repeatsOf(i).Hits
		eventually(s.t, "a process hits", func() bool { return s.t.Failed() || s.repeatsOf(i).Hits > before })
	}
}

// during runs operations on all processes until a function returns.
func (s *stress) during(f func()) {
	ctx, stop := context.WithCancel(s.t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	for caller := range processes * callersPerProcess {
		callers.Go(func() {
			for ctx.Err() == nil && !s.t.Failed() {
				if !s.operate(caller % processes) {
					time.Sleep(10 * time.Millisecond)
				}
			}
		})
	}
	f()
}

// work waits for some mixed operations, and then for some quiet ones.
func (s *stress) work() {
	defer s.isQuiet.Store(false)
	for _, isQuiet := range []bool{false, true} {
		s.isQuiet.Store(isQuiet)
		goal := s.operations.Load() + s.step
		eventually(s.t, "the operations continue", func() bool { return s.t.Failed() || s.operations.Load() >= goal })
	}
}

// operate runs one operation on a process, and reports whether that has succeeded.
func (s *stress) operate(i int) bool {
	methods := []string{"Transfer", "GetOrCreate", "Publish", "Work", "Read", "Read", "Reread", "Sum", "Offer"}
	method, n := methods[rand.IntN(len(methods))], rand.IntN(programRows)
	switch isQuiet := s.isQuiet.Load(); {
	case isQuiet && i == 0:
		method, n = "Publish", 0
	case isQuiet:
		method, n = "Read", 0
		time.Sleep(2 * time.Millisecond) // the writer must get its turns
	case method == "GetOrCreate":
		n = int(s.names.Add(1) / processes)
	case method == "Transfer":
		s.transfers <- struct{}{}
		defer func() { <-s.transfers }()
	}

	p, confirmed := s.processes[i].Load(), &s.confirmed[n%programRows]
	least := confirmed.Load()
	var out Outcome
	err := p.Call("Program."+method, n, &out)
	switch {
	case err != nil:
		if !p.isKilled.Load() && !s.isServerDown.Load() {
			s.t.Errorf("%s has failed on process %d: %v", method, i, err)
		}
		return false
	case out.Broken != "":
		s.t.Errorf("broken invariant on process %d: %s", i, out.Broken)
	case method == "Read" && out.Version < least:
		s.t.Errorf("stale read on process %d: version %d after the write of %d has returned", i, out.Version, least)
	case method == "Publish":
		for least < out.Version && !confirmed.CompareAndSwap(least, out.Version) {
			least = confirmed.Load()
		}
	}
	s.operations.Add(1)
	return true
}

// migrate runs DDL as another program. Like any migration of a busy table, it needs a lock timeout.
func (s *stress) migrate(round int) {
	conn := must(pgx.Connect(s.t.Context(), s.direct+" lock_timeout=100ms"))(s.t)
	defer conn.Close(context.Background())
	for _, table := range []string{"accounts", "heads"} {
		alter := fmt.Sprintf("ALTER TABLE %s DROP old%d, ADD old%d int", table, round, round+4)
		eventually(s.t, "the DDL gets its lock", func() bool {
			_, err := conn.Exec(s.t.Context(), alter)
			return err == nil
		})
		s.work()
	}
}

// pause lasts for some leases. The others may be waiting for a lock of the process meanwhile.
func (s *stress) pause(i int) {
	p := s.processes[i].Load()
	check(s.t, p.os.Signal(syscall.SIGSTOP))
	time.Sleep(700 * time.Millisecond)
	check(s.t, p.os.Signal(syscall.SIGCONT))
	s.work()
}

func (s *stress) cut(some ...int) {
	for _, isCut := range []bool{true, false} {
		for _, i := range some {
			s.tell(i, "Cut", isCut)
		}
		s.work()
	}
}

// replace kills a process. Its successor joins only after some time.
func (s *stress) replace(i int) {
	p := s.processes[i].Load()
	p.isKilled.Store(true)
	check(s.t, p.os.Kill())
	s.work()
	s.start(i, false)
	s.work()
	s.work()
	s.tell(i, "Join", s.processes[0].Load().address)
	s.work()
}

func (s *stress) restartServer(round int) {
	s.isServerDown.Store(true)
	s.during(func() {
		s.work()
		if round%2 == 0 {
			s.server.Crash()
		} else {
			s.server.Stop()
		}
		s.server.Resume(s.t)
		s.work()
	})
	for i := range processes {
		s.tell(i, "Reconnect", struct{}{})
	}
	s.isServerDown.Store(false)
}
