package bench

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// The speed of a shared machine changes by a factor of two within seconds. Systems that are
// measured one after the other cannot be compared there. So with -turns, each system runs the
// benchmarks in a process of its own, and the processes take short turns. All meet the same
// disturbances, and none pays for the heap of another.

var (
	turnsFlag    = flag.Bool("turns", false, "measure each system in a process of its own, in short turns")
	baselineFlag = flag.String("baseline", "", "with -turns, for embedded nodes and for shops: other builds of this program, as in a.test,b.test")
)

// baseline is another build of this program, whose p2pcache takes part too.
type baseline struct{ name, program string }

// baselines names each build after its file: bin/old.test is baseline-old.
func baselines() (all []baseline) {
	if *baselineFlag == "" {
		return nil
	}
	for program := range strings.SplitSeq(*baselineFlag, ",") {
		name := "baseline-" + strings.TrimSuffix(filepath.Base(program), ".test")
		all = append(all, baseline{name, program})
	}
	return all
}

// systemVar names the one system that a process measures in its turns.
const systemVar = "P2PCACHE_BENCH_SYSTEM"

// ownSystem is empty if this process takes no turns.
var ownSystem = os.Getenv(systemVar)

// awaitTurn ends the turn of this process, and waits for its next one.
var awaitTurn = func() {}

// joinTurns makes awaitTurn work. A turn begins with a byte on standard input, and the process ends
// it with a byte on descriptor 3. Its first turn begins when it starts.
func joinTurns() {
	ended := os.NewFile(3, "turns")
	awaitTurn = func() {
		if err := exchangeByte(ended, os.Stdin); err != nil {
			stopSystems()
			os.Exit(1) // the process that gives the turns has ended
		}
	}
}

func exchangeByte(to io.Writer, from io.Reader) error {
	b := []byte{'\n'}
	if _, err := to.Write(b); err != nil {
		return err
	}
	_, err := io.ReadFull(from, b)
	return err
}

// participant is a process that takes turns.
type participant struct {
	name   string // in the results
	cmd    *exec.Cmd
	begin  io.Writer
	ended  *os.File
	output bytes.Buffer
}

// newParticipant returns a process that measures a system, with the flags of this process.
func newParticipant(name, program, system string) *participant {
	cmd := exec.Command(program, os.Args[1:]...)
	if profile := flag.Lookup("test.cpuprofile").Value.String(); profile != "" {
		cmd.Args = append(cmd.Args, "-test.cpuprofile", strings.TrimSuffix(profile, ".pprof")+"-"+name+".pprof")
	}
	cmd.Env = append(os.Environ(), systemVar+"="+system)
	return &participant{name: name, cmd: cmd}
}

// participants returns a process for each system. One that has nothing to measure ends at once.
func participants() []*participant {
	all := []*participant{newParticipant(p2pcache, os.Args[0], p2pcache)}
	for _, build := range baselines() {
		all = append(all, newParticipant(build.name, build.program, p2pcache))
	}
	for _, name := range against() {
		all = append(all, newParticipant(name, os.Args[0], name))
	}
	return all
}

// giveTurns runs the processes until all have ended or one has failed, and writes their results.
func giveTurns(all []*participant, results io.Writer) error {
	for queue := slices.Clone(all); len(queue) > 0; queue = queue[1:] {
		p := queue[0]
		err := p.takeTurn()
		switch {
		case err == nil:
			queue = append(queue, p)
		case errors.Is(err, io.EOF):
			err = errors.Join(p.cmd.Wait(), p.ended.Close())
		}
		if err != nil {
			return fmt.Errorf("%s: %w\n%s", p.name, err, &p.output)
		}
	}
	for _, p := range all {
		if text := p.output.String(); strings.Contains(text, "peer=") {
			fmt.Fprint(results, strings.ReplaceAll(text, "peer="+p2pcache, "peer="+p.name))
		}
	}
	return nil
}

// takeTurn returns at the end of p's next turn. It returns io.EOF if that was its last one.
func (p *participant) takeTurn() error {
	if p.ended != nil {
		return exchangeByte(p.begin, p.ended)
	}
	if err := p.start(); err != nil {
		return err
	}
	return exchangeByte(io.Discard, p.ended)
}

func (p *participant) start() (err error) {
	if p.begin, err = p.cmd.StdinPipe(); err != nil {
		return err
	}
	var theirs *os.File
	if p.ended, theirs, err = os.Pipe(); err != nil {
		return err
	}
	defer theirs.Close()
	p.cmd.ExtraFiles, p.cmd.Stdout = []*os.File{theirs}, &p.output
	return start(p.cmd)
}

// scripted returns a participant that runs a shell script in a directory. The command "turn" ends
// its turn.
func scripted(t *testing.T, dir, name, script string) *participant {
	t.Helper()
	testenv.Program(t, "cat", "coreutils")
	cmd := exec.Command(testenv.Program(t, "sh", "dash"), "-c", "turn() { echo >&3; read -r _; }; "+script)
	cmd.Dir = dir
	return &participant{name: name, cmd: cmd}
}

func TestProcessesTakeTurns(t *testing.T) {
	dir := t.TempDir()
	var results strings.Builder
	err := giveTurns([]*participant{
		scripted(t, dir, p2pcache, "for i in 1 2 3; do printf a >>log; turn; done; echo Benchmark/peer=p2pcache $(cat log)"),
		scripted(t, dir, "idle", "echo PASS"),
		scripted(t, dir, "baseline", "for i in 1 2; do printf b >>log; turn; done; echo Benchmark/peer=p2pcache"),
	}, &results)
	if want := "Benchmark/peer=p2pcache ababa\nBenchmark/peer=baseline\n"; err != nil || results.String() != want {
		t.Errorf("got %q, %v; want %q", &results, err, want)
	}
}

func TestAProcessThatFailsEndsTheTurns(t *testing.T) {
	err := giveTurns([]*participant{scripted(t, t.TempDir(), "otter", "turn; echo broken; exit 1")}, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "otter") || !strings.Contains(err.Error(), "broken") {
		t.Errorf("the error names not both the system and the cause: %v", err)
	}
}
