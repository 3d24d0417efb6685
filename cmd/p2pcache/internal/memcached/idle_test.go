//go:build linux && !race

package memcached_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// serveVar makes this program a server that ends with its standard input.
const serveVar = "P2PCACHE_TEST_SERVE_MEMCACHED"

func TestMain(m *testing.M) {
	if os.Getenv(serveVar) == "" {
		os.Exit(m.Run())
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	go memcached.New(memcached.Config{Cache: newCache()}).Serve(l)
	fmt.Println(l.Addr())
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func TestIdleConnectionMemoryMatchesDocs(t *testing.T) {
	testenv.Long(t)
	testenv.SkipUnderRace(t, "it measures memory")
	const documented = 8 << 10 // in docs/reference.md, of a connection
	conns := 10_000
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	conns = min(conns, int(files.Cur)/2)
	addr, pid := startProcess(t)
	dial(t, addr).wants("set a 0 0 1\r\nx\r\n", "STORED\r\n")
	before := residentBytes(t, pid)
	for range conns {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		reply := make([]byte, 100)
		io.WriteString(conn, "get a b\r\n")
		if n, err := conn.Read(reply); !bytes.HasSuffix(reply[:n], []byte("END\r\n")) {
			t.Fatalf("%q, %v", reply[:n], err)
		}
	}
	each := (residentBytes(t, pid) - before) / conns
	t.Logf("%d connections take %d bytes each", conns, each)
	if each > documented && runtime.GOARCH == "amd64" {
		t.Errorf("an idle connection takes %d bytes, want at most %d", each, documented)
	}
}

func startProcess(t *testing.T) (addr string, pid int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), serveVar+"=1")
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Wait()
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return line[:len(line)-1], cmd.Process.Pid
}

// residentBytes returns the memory that a process has.
func residentBytes(t *testing.T, pid int) int {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		t.Fatal(err)
	}
	pages, err := strconv.Atoi(string(bytes.Fields(text)[1]))
	if err != nil {
		t.Fatal(err)
	}
	return pages * os.Getpagesize()
}
