// Command footprint measures the peak memory and the idle CPU time of embedded members, each in a
// process of its own. scripts/footprint.sh runs it.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"syscall"
	"time"
)

var (
	program = flag.String("member", "", "the program in the folder member")
	sizeMiB = flag.Int64("size", 32, "of each cache, in MiB")
)

// These are from "How much memory do I need?" in docs/production.md.
const (
	baseMiB        = 32
	withoutLimit   = 2.2
	limitPerHeap   = 4.0 / 3
	memoryPerLimit = 1.1
)

const (
	members = 3
	mib     = 1 << 20
)

func main() {
	flag.Parse()
	fits := true
	fmt.Printf("Peak memory of the largest of %d members, with a cache of %d MiB\n\n", members, *sizeMiB)
	fmt.Printf("%-6s %10s %10s %10s\n", "cache", "GOMEMLIMIT", "peak", "formula")
	for _, kind := range []string{"group", "memo", "local"} {
		heap := float64(heapMiB(kind))
		fits = checkPeak(kind, "off", heap*withoutLimit) && fits
		fits = checkPeak(kind, fmt.Sprintf("%.0fMiB", heap*limitPerHeap), heap*limitPerHeap*memoryPerLimit) && fits
	}
	measureIdle()
	if !fits {
		log.Fatal("a member has needed more memory than the formula gives")
	}
}

func tagsMiB() int64 { return *sizeMiB / 2 }

func heapMiB(kind string) int64 {
	switch kind {
	case "memo":
		return baseMiB + 2**sizeMiB + tagsMiB()
	case "local":
		return baseMiB + *sizeMiB + tagsMiB()
	}
	return baseMiB + *sizeMiB
}

func cacheFlags(kind string) []string {
	return []string{"-kind", kind, "-size", fmt.Sprint(*sizeMiB * mib), "-tags", fmt.Sprint(tagsMiB() * mib)}
}

// checkPeak prints a row of the table, and reports whether the peak is within the formula.
func checkPeak(kind, limit string, formulaMiB float64) bool {
	cluster := startCluster(members, limit, append(cacheFlags(kind), "-turnover", "3")...)
	cluster.begin()
	_, peakMiB := cluster.wait()
	fmt.Printf("%-6s %10s %7.0fMiB %7.0fMiB\n", kind, limit, peakMiB, formulaMiB)
	return peakMiB <= formulaMiB
}

func measureIdle() {
	const idle = 30 * time.Second
	fmt.Printf("\nCPU time of an idle member with a memo cache, per second\n\n")
	fmt.Printf("%-7s %10s\n", "members", "CPU time")
	for _, count := range []int{1, members} {
		cluster := startCluster(count, "off", append(cacheFlags("memo"), "-idle", idle.String())...)
		time.Sleep(5 * time.Second) // gossip about the joins ends
		cluster.begin()
		cpu, _ := cluster.wait()
		fmt.Printf("%-7d %10v\n", count, perSecond(cpu, idle))
	}
}

func perSecond(cpu, period time.Duration) time.Duration {
	return (cpu / (period / time.Second)).Round(time.Microsecond)
}

type member struct {
	cmd    *exec.Cmd
	input  io.WriteCloser
	output *bufio.Reader
}

type cluster []member

// startCluster starts members, which end with this process because their input does.
func startCluster(count int, limit string, args ...string) (c cluster) {
	seed := ""
	for range count {
		cmd := exec.Command(*program, append([]string{"-seed", seed}, args...)...)
		cmd.Env = append(os.Environ(), "GOMEMLIMIT="+limit, "GOGC=100")
		cmd.Stderr = os.Stderr
		m := member{cmd, must(cmd.StdinPipe()), bufio.NewReader(must(cmd.StdoutPipe()))}
		must(0, cmd.Start())
		must(fmt.Fscanln(m.output, &seed))
		c = append(c, m)
	}
	return c
}

func (c cluster) begin() {
	for _, m := range c {
		must(fmt.Fprintln(m.input))
	}
}

// wait returns the mean CPU time for which the members have idled, and their highest memory.
func (c cluster) wait() (idleCPU time.Duration, peakMiB float64) {
	for _, m := range c {
		var cpu time.Duration
		must(fmt.Fscanln(m.output, &cpu))
		idleCPU += cpu / time.Duration(len(c))
	}
	for _, m := range c {
		must(0, m.input.Close())
	}
	for _, m := range c {
		must(0, m.cmd.Wait())
		peakKiB := m.cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss
		peakMiB = max(peakMiB, float64(peakKiB)/1024)
	}
	return idleCPU, peakMiB
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
