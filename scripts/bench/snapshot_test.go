//go:build linux

package bench

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
)

// BenchmarkSnapshot stops a member with a full group, copies its snapshot, and starts it again. The
// times are from SIGTERM to the exit, and from the start until it is ready.
func BenchmarkSnapshot(b *testing.B) {
	if *binFlag == "" {
		b.Skip("-bin is not given")
	}
	mib := 1024
	if testing.Short() {
		mib = 16
	}
	b.Run(fmt.Sprintf("total=%dMiB/size=1KiB", mib), func(b *testing.B) { measureSnapshot(b, mib<<20, 1<<10) })
}

func measureSnapshot(b *testing.B, total, size int) {
	dir, address, count := b.TempDir(), freeAddress(b), total/size
	first := startWithSnapshots(b, dir, address, total)
	fillByMemcached(b, address, count, size)
	filled := resetPeak(b, first.Process.Pid)
	began := time.Now()
	if err := errors.Join(first.Process.Signal(syscall.SIGTERM), first.Wait()); err != nil {
		b.Fatal(err)
	}
	saving, savePeak := time.Since(began), int(first.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)<<10

	copying := timeCopy(b, filepath.Join(dir, "p2pcache.snapshot"))

	began = time.Now()
	second := startWithSnapshots(b, dir, address, total)
	restoring, restorePeak := time.Since(began), peakOf(b, second.Process.Pid)
	wantAll(b, address, count)

	reportStep(b, "save", saving, copying, filled, savePeak)
	reportStep(b, "restore", restoring, copying, filled, restorePeak)
}

// reportStep reports the time of a step beside that of the copy. It also reports the step's peak of
// resident memory beside the memory of the member that was filled by sets.
func reportStep(b *testing.B, step string, took, copying time.Duration, filled, peak int) {
	b.Run("step="+step+"/peer="+p2pcache, func(b *testing.B) {
		b.ReportMetric(float64(took), "ns/op")
		b.ReportMetric(float64(peak), "peak-B")
	})
	b.Run("step="+step+"/peer=copy", func(b *testing.B) { b.ReportMetric(float64(copying), "ns/op") })
	b.Run("step="+step+"/peer=filled", func(b *testing.B) {
		b.ReportMetric(float64(filled), "peak-B")
		b.ReportMetric(0, "ns/op") // of no interest
	})
}

// startWithSnapshots starts a member that has room for total bytes of values, and waits until it is
// ready.
func startWithSnapshots(b *testing.B, dir, memcached string, total int) *exec.Cmd {
	cmd := exec.Command(filepath.Join(*binFlag, p2pcache), "serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0",
		"--log-level", "warn", "--group", fmt.Sprintf("%s=%d", remoteGroup, 2*total), "--origin", "none",
		"--memcached", memcached, "--snapshot-dir", dir, "--drain-timeout", "5m")
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() }) // they fail if it has ended
	if line, err := bufio.NewReader(out).ReadString('\n'); !readyLine.MatchString(line) {
		b.Fatalf("the member said %q, %v", line, err)
	}
	return cmd
}

func fillByMemcached(b *testing.B, address string, count, size int) {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value) // cannot fail
	sendAll(b, address, func(w io.Writer) {
		for i := range count {
			fmt.Fprintf(w, "set %s 0 0 %d noreply\r\n%s\r\n", keyName(i), size, value)
		}
	})
}

// wantAll fails unless the member has all keys.
func wantAll(b *testing.B, address string, count int) {
	sendAll(b, address, func(w io.Writer) {
		for i := range count {
			fmt.Fprintf(w, "mg %s\r\n", keyName(i))
		}
	})
}

// sendAll sends commands of memcached's protocol, and waits until they are done. It fails if one
// has another reply than a hit.
func sendAll(b *testing.B, address string, write func(io.Writer)) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	go func() { // ends with the connection
		w := bufio.NewWriterSize(conn, 1<<20)
		write(w)
		fmt.Fprint(w, "mn\r\n")
		w.Flush()
	}()
	for replies := bufio.NewReader(conn); ; {
		line, err := replies.ReadString('\n')
		if line == "MN\r\n" {
			return
		}
		if !strings.HasPrefix(line, "HD") {
			b.Fatalf("the member said %q, %v", line, err)
		}
	}
}

// timeCopy returns how long it takes to read a file, write a copy and sync that.
func timeCopy(b *testing.B, path string) time.Duration {
	began := time.Now()
	from, err := os.Open(path)
	if err != nil {
		b.Fatal(err)
	}
	defer from.Close()
	to, err := os.Create(path + ".copy")
	if err != nil {
		b.Fatal(err)
	}
	// The wrappers hide copy_file_range, with which some file systems only share the blocks.
	_, err = io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, make([]byte, 256<<10))
	err = errors.Join(err, to.Sync(), to.Close())
	took := time.Since(began)
	if err = errors.Join(err, os.Remove(to.Name())); err != nil {
		b.Fatal(err)
	}
	return took
}

// resetPeak sets the peak of a process's resident memory to the present amount, and returns that.
func resetPeak(b *testing.B, pid int) int {
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0); err != nil {
		b.Fatal(err)
	}
	return peakOf(b, pid)
}

func peakOf(b *testing.B, pid int) int {
	p, err := procfs.NewProc(pid)
	if err != nil {
		b.Fatal(err)
	}
	status, err := p.NewStatus()
	if err != nil {
		b.Fatal(err)
	}
	return int(status.VmHWM)
}
