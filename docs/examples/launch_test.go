package examples_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/pgtest"
)

// example is a run of a run.sh. The test knows only what the script has printed.
type example struct {
	script *exec.Cmd
	alive  *os.File // a pipe that all processes of the script inherit, so it ends with the last one

	printed string
	dir     string
	pages   []string // a URL for each member
	psql    string   // a command that renames the author on those pages to Grace
}

func TestTheHelpOfAnExampleBuildsNothing(t *testing.T) {
	t.Setenv("GOFLAGS", "-no-such-flag") // fails any build
	for _, script := range []string{"blog/run.sh", "gorm/run.sh"} {
		if got := command(t, ".", script, "--help"); !strings.HasPrefix(got, "usage:") {
			t.Errorf("%s has printed %q, want the usage", script, got)
		}
	}
}

// launch starts the example in a directory. page is the path of a page that it suggests.
func launch(t *testing.T, name, page string, env ...string) *example {
	t.Helper()
	path := pgtest.Programs(t) + ":" + os.Getenv("PATH") // so that the script installs nothing
	alive, inherited, err := os.Pipe()
	must(t, err)
	t.Cleanup(func() { alive.Close() })

	script := exec.Command(name + "/run.sh")
	script.Env = append(os.Environ(), "PATH="+path)
	script.Env = append(script.Env, env...)
	script.ExtraFiles = []*os.File{inherited}
	script.Stderr = t.Output()
	script.WaitDelay = time.Minute // a process that is left behind keeps stderr open
	stdout, err := script.StdoutPipe()
	must(t, err)
	must(t, script.Start())
	must(t, inherited.Close())
	t.Cleanup(func() {
		_ = script.Process.Signal(syscall.SIGTERM) // both fail if the test has stopped it
		_ = script.Wait()
	})

	printed := readUntil(t, stdout, name+": ready")
	return &example{
		script:  script,
		alive:   alive,
		printed: printed,
		dir:     findAll(t, printed, `starting PostgreSQL in (.+)`, 1)[0],
		pages:   findAll(t, printed, `curl (http://\S+`+page+`)`, 3),
		psql:    findAll(t, printed, `(.*/psql .*)`, 1)[0],
	}
}

// readUntil returns the text before the first line with a prefix.
func readUntil(t *testing.T, r io.Reader, prefix string) string {
	t.Helper()
	var text strings.Builder
	for lines := bufio.NewScanner(r); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), prefix) {
			return text.String()
		}
		fmt.Fprintln(&text, lines.Text())
	}
	t.Fatalf("the output ends without %q:\n%s", prefix, &text)
	return ""
}

// findAll returns the group of each match of a pattern, which must match count times.
func findAll(t *testing.T, text, pattern string, count int) (found []string) {
	t.Helper()
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	if len(found) != count {
		t.Fatalf("got %d matches of %s, want %d:\n%s", len(found), pattern, count, text)
	}
	return found
}

// request returns the body of a response, which must have a status.
func request(t *testing.T, method, url, body string, status int) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded") // like curl -d
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(t, err)
	if resp.StatusCode != status {
		t.Fatalf("%s %s %s: got %s, want %d:\n%s", method, url, body, resp.Status, status, text)
	}
	return string(text)
}

func fetch(t *testing.T, url string) string {
	t.Helper()
	return request(t, "GET", url, "", http.StatusOK)
}

func (e *example) allShow(t *testing.T, want string) {
	t.Helper()
	for _, url := range e.pages {
		if got := fetch(t, url); !strings.Contains(got, want) {
			t.Fatalf("%s lacks %q:\n%s", url, want, got)
		}
	}
}

func (e *example) followsPsql(t *testing.T) {
	command(t, ".", "bash", "-c", e.psql)
	deadline := time.Now().Add(time.Minute)
	for _, url := range e.pages {
		for !strings.Contains(fetch(t, url), "Grace") {
			if time.Now().After(deadline) {
				t.Fatalf("%s still has the old name", url)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func (e *example) leavesNothing(t *testing.T) {
	must(t, e.script.Process.Signal(syscall.SIGTERM))
	must(t, e.script.Wait())
	must(t, e.alive.SetReadDeadline(time.Now().Add(10*time.Second)))
	if _, err := io.ReadAll(e.alive); err != nil {
		t.Errorf("a process is left: %v", err)
	}
	if _, err := os.Stat(e.dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is left", e.dir)
	}
}
