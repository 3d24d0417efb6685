package examples_test

import (
	"bufio"
	"encoding/json"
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
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// blog is a run of blog/run.sh. The test knows only what the script has printed.
type blog struct {
	script *exec.Cmd
	alive  *os.File // a pipe that all processes of the script inherit, so it ends with the last one

	dir           string
	pages, status []string // a URL for each member
	write         string   // the URL that changes the post of those pages
	psql          string   // a command that renames its author
}

func TestTheBlogStartsWithOneCommand(t *testing.T) {
	b := startBlog(t)
	t.Run("pages are cached and depend on rows", b.cachesPages)
	t.Run("all members follow psql", b.followsPsql)
	t.Run("a writer reads its writes", b.readsItsWrites)
	t.Run("bad requests are refused", b.refusesBadRequests)
	t.Run("SIGTERM leaves nothing behind", b.leavesNothing)
}

func TestTheHelpOfTheBlogBuildsNothing(t *testing.T) {
	t.Setenv("GOFLAGS", "-no-such-flag") // fails any build
	if got := command(t, ".", "blog/run.sh", "--help"); !strings.HasPrefix(got, "usage:") {
		t.Errorf("got %q, want the usage", got)
	}
}

func startBlog(t *testing.T) *blog {
	t.Helper()
	path := pgtest.Programs(t) + ":" + os.Getenv("PATH") // so that the script installs nothing
	alive, inherited, err := os.Pipe()
	must(t, err)
	t.Cleanup(func() { alive.Close() })

	script := exec.Command("blog/run.sh")
	script.Env = append(os.Environ(), "PATH="+path, "BLOG_PORT=0", "BLOG_ADMIN_PORT=0")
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

	printed := readUntil(t, stdout, "blog: ready")
	return &blog{
		script: script,
		alive:  alive,
		dir:    findAll(t, printed, `starting PostgreSQL in (.+)`, 1)[0],
		pages:  findAll(t, printed, `curl (http://\S+/posts/1)`, 3),
		status: findAll(t, printed, `curl (http://\S+/pgmemo)`, 3),
		write:  findAll(t, printed, `curl -X PUT .* (http://\S+)`, 1)[0],
		psql:   findAll(t, printed, `(.*/psql .*)`, 1)[0],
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

func (b *blog) allShow(t *testing.T, want string) {
	t.Helper()
	for _, url := range b.pages {
		if got := fetch(t, url); !strings.Contains(got, want) {
			t.Fatalf("%s lacks %q:\n%s", url, want, got)
		}
	}
}

func (b *blog) cachesPages(t *testing.T) {
	const rounds = 50
	for range rounds {
		b.allShow(t, "by Ada")
	}
	var runs uint64
	for _, url := range b.status {
		var status struct {
			Stats   pgmemo.Stats
			Queries []pgmemo.QueryInfo
		}
		must(t, json.Unmarshal([]byte(fetch(t, url)), &status))
		if status.Stats.Polls == 0 {
			t.Errorf("%s shows no polls", url)
		}
		for _, query := range status.Queries {
			runs += query.Runs
			if len(query.Dependencies) != 1 || len(query.Dependencies[0].Columns) == 0 {
				t.Errorf("got %+v, want a dependency on rows", query)
			}
		}
	}
	// A page takes three queries. Some may be repeated while the members learn of each other.
	if runs < 3 || runs > rounds {
		t.Errorf("%d requests have run %d queries", rounds*len(b.pages), runs)
	}
}

func (b *blog) followsPsql(t *testing.T) {
	command(t, ".", "bash", "-c", b.psql)
	deadline := time.Now().Add(time.Minute)
	for _, url := range b.pages {
		for !strings.Contains(fetch(t, url), "by Grace") {
			if time.Now().After(deadline) {
				t.Fatalf("%s still has the old name", url)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func (b *blog) readsItsWrites(t *testing.T) {
	for i := range 10 {
		request(t, "PUT", b.write, fmt.Sprintf(`{"title":"<b>%d"}`, i), http.StatusNoContent)
		b.allShow(t, fmt.Sprintf("<h1>&lt;b&gt;%d</h1>", i)) // from the row
		b.allShow(t, fmt.Sprintf(">&lt;b&gt;%d</a>", i))     // from the list
	}
}

func (b *blog) refusesBadRequests(t *testing.T) {
	for _, suffix := range []string{"000", "x"} {
		request(t, "GET", b.pages[0]+suffix, "", http.StatusNotFound)
		request(t, "PUT", b.write+suffix, `{"title":"Tea"}`, http.StatusNotFound)
	}
	for _, body := range []string{"", "{}", `{"title":"\u0000"}`} {
		request(t, "PUT", b.write, body, http.StatusBadRequest)
	}
	request(t, "PUT", b.pages[0], `{"title":"Tea"}`, http.StatusMethodNotAllowed)
}

func (b *blog) leavesNothing(t *testing.T) {
	must(t, b.script.Process.Signal(syscall.SIGTERM))
	must(t, b.script.Wait())
	must(t, b.alive.SetReadDeadline(time.Now().Add(10*time.Second)))
	if _, err := io.ReadAll(b.alive); err != nil {
		t.Errorf("a process is left: %v", err)
	}
	if _, err := os.Stat(b.dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is left", b.dir)
	}
}
