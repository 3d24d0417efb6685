package examples_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

func guide(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func command(t *testing.T, dir string, words ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), words[0], words[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(words, " "), err, out)
	}
	return string(out)
}

// The guide is followed to the letter, but for the ports: they are free ones here.
func TestTheGuideToEmbeddingCanBeFollowed(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "sh", "dash")
	testenv.Program(t, "curl", "curl")
	if exec.Command(testenv.Program(t, "git", "git"), "rev-parse", "HEAD").Run() != nil {
		testenv.Missing(t, "a clone of the repository")
	}
	p := ports(t, 6)
	withFreePorts := strings.NewReplacer("8080", p[0], "8081", p[1], "8082", p[2], "7946", p[3], "7947", p[4], "7948", p[5]).Replace
	text := withFreePorts(guide(t, "embedding.md"))
	steps := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(text, -1)
	if len(steps) != 3 {
		t.Fatalf("%d steps, want 3", len(steps))
	}
	dir := besideTheClone(t, steps[0][1])
	program := withFreePorts(guide(t, "examples/hello/main.go")) // it has ports as defaults
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	asks := strings.Split(strings.TrimSpace(steps[2][1]), "\n")
	for _, line := range strings.Split(strings.TrimSpace(steps[1][1]), "\n") {
		if words := strings.Fields(line); slices.Contains(words, "./hello") {
			start := exec.Command("env", words...)
			background(t, start, dir, log)
			patiently(t, asks[0][:strings.LastIndex(asks[0], "/")]+"/0") // the next one joins the first
		} else {
			command(t, dir, words...)
		}
	}
	for _, ask := range asks {
		patiently(t, ask[:strings.LastIndex(ask, "/")]+"/0") // it has joined when it serves
		if got := patiently(t, ask); got != "144\n" {
			t.Errorf("%s: %q", ask, got)
		}
	}
	isWorkedOutOnce(t, log.Name(), asks)
	command(t, dir, "go", "test", ".")
}

// isWorkedOutOnce requires that a number was worked out once for all who were asked: that of the
// guide, unless they did not all know each other yet, as on a busy machine, and so one after it.
func isWorkedOutOnce(t *testing.T, log string, asks []string) {
	t.Helper()
	for number := 12; ; number++ {
		logged, err := os.ReadFile(log)
		n := strings.Count(string(logged), fmt.Sprintf("working out %d\n", number))
		switch {
		case err == nil && n == 1:
			return
		case err != nil || n == 0 || number == 20:
			t.Fatalf("%d is worked out %d times, %v\n%s", number, n, err, logged)
		}
		for _, ask := range asks {
			patiently(t, ask[:strings.LastIndex(ask, "/")+1]+strconv.Itoa(number+1))
		}
	}
}

// besideTheClone runs the first step where the clone is a neighbour, and returns the directory that
// it makes.
func besideTheClone(t *testing.T, step string) string {
	t.Helper()
	clone, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	beside := t.TempDir()
	if err := os.Symlink(clone, filepath.Join(beside, "p2pcache")); err != nil {
		t.Fatal(err)
	}
	getFrom(t, clone)
	command(t, beside, "sh", "-ec", step)
	return filepath.Join(beside, "hello")
}

// getFrom lets "go get" take p2pcache from the clone, as it is committed.
func getFrom(t *testing.T, clone string) {
	t.Helper()
	const module = "github.com/p2pcache/p2pcache"
	for name, value := range map[string]string{
		"GONOPROXY": module, "GONOSUMDB": module,
		"GIT_CONFIG_COUNT": "1", "GIT_CONFIG_KEY_0": "url.file://" + clone + ".insteadOf", "GIT_CONFIG_VALUE_0": "https://" + module,
	} {
		t.Setenv(name, value)
	}
}

// patiently runs curl until somebody listens.
func patiently(t *testing.T, curl string) string {
	t.Helper()
	return command(t, ".", append(strings.Fields(curl), "--silent", "--retry", "50", "--retry-connrefused", "--retry-delay", "1")...)
}

func background(t *testing.T, cmd *exec.Cmd, dir string, log *os.File) {
	t.Helper()
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
}

// ports returns some that nobody listens on, below those that systems give to outgoing connections,
// which would take them at any time.
func ports(t *testing.T, n int) []string {
	t.Helper()
	var free []string
	for first := 10_000 + rand.IntN(20_000); len(free) < n; first++ {
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", first))
		if err != nil {
			continue
		}
		l.Close()
		free = append(free, strconv.Itoa(first))
	}
	return free
}
