// Package examples_test runs each example as its users would: as real processes that find each
// other.
package examples_test

import (
	"bufio"
	"bytes"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	_ "modernc.org/sqlite"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

func build(t *testing.T, dir, name string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), filepath.Base(name))
	cmd := exec.Command("go", "build", "-o", binary, "./"+name)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}

// run starts a process. When the test ends, SIGTERM has to end it well.
func run(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	var log bytes.Buffer
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s: %v\n%s", filepath.Base(cmd.Path), err, &log)
		}
	})
}

// start runs p2pcache and returns the words of the line that it prints when it is ready.
func start(t *testing.T, binary string, args ...string) []string {
	t.Helper()
	cmd := exec.Command(binary, args...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	run(t, cmd)
	line, err := bufio.NewReader(out).ReadString('\n')
	ready := strings.Fields(line)
	if err != nil || len(ready) < 3 || ready[0] != "ready" {
		t.Fatalf("%q, %v", line, err)
	}
	return ready
}

// startShop starts a replica of the shop, with ports for customers, staff and gossip.
func startShop(t *testing.T, binary string, ports []string, seedPort, db string) {
	t.Helper()
	at := func(port string) string { return "127.0.0.1:" + port }
	cmd := exec.Command(binary, "-db", db, "-web", at(ports[0]), "-staff", at(ports[1]))
	cmd.Env = append(os.Environ(), "P2PCACHE_GOSSIP="+at(ports[2]), "P2PCACHE_JOIN="+at(seedPort))
	run(t, cmd)
	patiently(t, "curl http://"+at(ports[1])+"/readyz?strict")
}

// TestTheShopIsOneCacheThatTheToolsKnow runs the shop's replicas as processes, and looks at them
// with the real command.
func TestTheShopIsOneCacheThatTheToolsKnow(t *testing.T) {
	testenv.Program(t, "curl", "curl")
	shop, tool := build(t, ".", "shop"), build(t, "../..", "cmd/p2pcache")
	p := ports(t, 9)
	db := filepath.Join(t.TempDir(), "shop.db")
	for i := range 3 {
		startShop(t, shop, p[3*i:3*i+3], p[2], db)
	}
	command(t, ".", "curl", "--fail", "--silent", "-X", "PUT", "-d", `{"name":"Kettle"}`, "http://127.0.0.1:"+p[1]+"/products/kettle")
	for i := range 3 {
		if got := command(t, ".", "curl", "--silent", "http://127.0.0.1:"+p[3*i]+"/products/kettle"); !strings.Contains(got, "<h1>Kettle</h1>") {
			t.Errorf("replica %d shows %s", i, got)
		}
	}
	for args, want := range map[string]string{
		"members": "(self)", "stats": "all ", "top --count 1 --json": `"all":`, "owner products kettle": "127.0.0.1:",
		"get products kettle": `"name":"Kettle"`, "rm products kettle --json": `"removed":1`,
	} {
		if got := command(t, ".", append([]string{tool}, append(strings.Fields(args), "--server", "127.0.0.1:"+p[4], "--timeout", "1m")...)...); !strings.Contains(got, want) {
			t.Errorf("p2pcache %s: %s", args, got)
		}
	}
	removesTags(t, tool, db, p)
}

// removesTags changes the shop's database behind its back, and removes tags as the guide says.
func removesTags(t *testing.T, tool, path string, ports []string) {
	t.Helper()
	db, err := sql.Open("sqlite", path+"?_pragma=busy_timeout(5000)")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for i, step := range []struct{ tag, id string }{
		{"tag category/tea", "a"}, {"key products@a", "a"}, {"cache products", "a"}, {`key lists@?Category=tea`, "b"},
	} {
		page := []string{"curl", "--silent", "http://127.0.0.1:" + ports[0] + "/categories/tea"}
		command(t, ".", page...)
		name := fmt.Sprint("Name", i)
		document := fmt.Sprintf(`{"id":%q,"name":%q,"category":"tea"}`, step.id, name)
		if _, err := db.Exec(`INSERT OR REPLACE INTO products VALUES (?, ?)`, step.id, document); err != nil {
			t.Fatal(err)
		}
		command(t, ".", tool, "rm", "memo-tags", step.tag, "--server", "127.0.0.1:"+ports[4], "--timeout", "1m")
		if got := command(t, ".", page...); !strings.Contains(got, name) {
			t.Errorf("after the removal of %q, the page lacks %s: %s", step.tag, name, got)
		}
	}
}

func TestThePythonClientReadsFromALiveCluster(t *testing.T) {
	testenv.Program(t, "python3", "python3")
	binary := build(t, "../..", "cmd/p2pcache")
	first := start(t, binary, "serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0")
	second := start(t, binary, "serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--join", field(first, "gossip"))
	members := []string{"http://127.0.0.1:1", "http://" + field(first, "listen"), "http://" + field(second, "listen")} // nobody is at the first
	client := func(args ...string) (string, int) {
		cmd := exec.Command("python3", append(append([]string{"python/client.py"}, members...), args...)...)
		out, err := cmd.Output()
		if err != nil && cmd.ProcessState == nil {
			t.Fatal(err)
		}
		return string(out), cmd.ProcessState.ExitCode()
	}
	if got, code := client("scores", "Tom"); got != "630" || code != 0 {
		t.Errorf("%q, exit %d", got, code)
	}
	if got, code := client("scores", "a/b? %"); got != "" || code != 4 {
		t.Errorf("%q, exit %d, want 4", got, code)
	}
}

// Against a member with a secret: unsigned, as this machine may, and with a proof.
func TestThePythonClientReadsFrames(t *testing.T) {
	testenv.Program(t, "python3", "python3")
	dir := t.TempDir()
	right, wrong := filepath.Join(dir, "secret"), filepath.Join(dir, "wrong")
	for path, text := range map[string]string{right: "0123456789abcdef\n", wrong: "fedcba9876543210\n", filepath.Join(dir, "large"): strings.Repeat("x", 100<<10)} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ready := start(t, build(t, "../..", "cmd/p2pcache"), "serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0",
		"--secret-file", right, "--group", "files=1MiB", "--origin", "file:"+dir)
	large := "large\t" + strings.Repeat("x", 100<<10) + "\n"
	for _, test := range []struct{ secret, want string }{
		{"", "secret\t0123456789abcdef\n\n" + large}, {right, "secret\t0123456789abcdef\n\n" + large}, {wrong, ""},
	} {
		args := []string{"python/frames.py", field(ready, "listen"), "files", "secret", "none", "large"}
		if test.secret != "" {
			args = append(args, "--secret-file", test.secret)
		}
		var said bytes.Buffer
		cmd := exec.Command("python3", args...)
		cmd.Stderr = &said
		out, err := cmd.Output()
		if string(out) != test.want || (err == nil) != (test.want != "") {
			t.Errorf("with the secret of %q: %.80q, %v\n%s", test.secret, out, err, &said)
		}
	}
}

// field is what a ready line of p2pcache says of name.
func field(ready []string, name string) string {
	for _, f := range ready {
		if value, ok := strings.CutPrefix(f, name+"="); ok {
			return value
		}
	}
	return ""
}
