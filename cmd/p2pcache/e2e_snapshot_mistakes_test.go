package main_test

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// must ends the test if a step of its setup has failed.
func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// unprivileged returns a directory, and a function that launches a node with its snapshots there.
// If the test runs as root, the node does not, so that permissions apply.
func unprivileged(t *testing.T) (dir string, command func(args ...string) *exec.Cmd) {
	t.Helper()
	path, err := binary()
	must(t, err)
	top := t.TempDir()
	dir = filepath.Join(top, "snapshots")
	must(t, os.Mkdir(dir, 0o700))
	var attributes syscall.SysProcAttr
	if os.Geteuid() == 0 {
		const nobody = 65534
		program, err := os.ReadFile(path)
		path = filepath.Join(top, "p2pcache")
		syscall.ForkLock.RLock() // a child that inherits the open file would keep it from running
		writeErr := os.WriteFile(path, program, 0o755)
		syscall.ForkLock.RUnlock()
		must(t, err, writeErr, os.Chmod(filepath.Dir(top), 0o755), os.Chmod(top, 0o755), os.Chown(dir, nobody, nobody))
		attributes.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return dir, func(args ...string) *exec.Cmd {
		cmd := exec.Command(path, serveArgs(append(args, "--snapshot-dir", dir))...)
		cmd.SysProcAttr = &attributes
		return cmd
	}
}

func TestUnreadableSnapshotFailsStartAndIsKept(t *testing.T) {
	t.Parallel()
	dir, command := unprivileged(t)
	start := func(group string) *process {
		p, out := run(t, command("--group", group+"=1MiB"))
		p.awaitReady(out)
		return p
	}
	// The second process does not restore the first one's group, so the snapshot has two files.
	for _, group := range []string{"first", "second"} {
		p := start(group)
		p.ask(http.MethodPut, value(group, "k"), "v")
		p.terminate()
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	if len(files) != 2 {
		t.Fatalf("the files are %v, want a snapshot and its part", files)
	}
	for _, mistake := range []struct {
		path string
		mode os.FileMode
	}{{files[0], 0}, {files[1], 0}, {dir, 0}, {dir, 0o500}} {
		must(t, os.Chmod(mistake.path, mistake.mode))
		p, _ := run(t, command("--group", "first=1MiB"))
		code, log := p.exitCode(), p.wholeLog()
		must(t, os.Chmod(mistake.path, 0o700))
		if code != 1 || !strings.Contains(log, mistake.path) || !strings.Contains(log, "permission denied") {
			t.Errorf("%v: exit code %d, want 1 and the cause:\n%s", mistake, code, log)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, "*")); !slices.Equal(left, files) {
			t.Fatalf("%v: the files are %v, want %v", mistake, left, files)
		}
	}
	for _, group := range []string{"first", "second"} {
		p := start(group)
		p.want(value(group, "k"), reply{http.StatusOK, "v"})
		p.terminate()
	}
}

// releases is a directory of releases, and the link to the one that is deployed. Each file holds
// the name of its release.
type releases struct {
	t       *testing.T
	current string
}

func newReleases(t *testing.T, keys ...string) releases {
	t.Helper()
	top := t.TempDir()
	for _, release := range []string{"v1", "v2"} {
		must(t, os.Mkdir(filepath.Join(top, release), 0o700))
		for _, key := range keys {
			must(t, os.WriteFile(filepath.Join(top, release, key), []byte(release), 0o600))
		}
	}
	r := releases{t, filepath.Join(top, "current")}
	r.deploy("v1")
	return r
}

func (r releases) deploy(release string) {
	r.t.Helper()
	must(r.t, os.Symlink(release, r.current+".new"), os.Rename(r.current+".new", r.current))
}

func TestASnapshotRestoresNoFileOfAnotherRelease(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"site=16MiB,ttl=1h", "site=16MiB,ttl=1h,chunk=64KiB"} {
		for _, c := range []struct{ atStop, atStart string }{{"v2", "v1"}, {"v1", "v1"}, {"v2", "v2"}} {
			r := newReleases(t, "before", "after")
			args := []string{"--snapshot-dir", t.TempDir(), "--group", group, "--origin", "file:" + r.current}
			p := serve(t, args...)
			p.want(value("site", "before"), reply{http.StatusOK, "v1"})
			r.deploy("v2")
			p.want(value("site", "after"), reply{http.StatusOK, "v2"})
			r.deploy(c.atStop)
			p.terminate()
			r.deploy(c.atStart)
			p = serve(t, args...)
			p.want(value("site", "before"), reply{http.StatusOK, c.atStart})
			p.want(value("site", "after"), reply{http.StatusOK, c.atStart})
			p.terminate()
		}
	}
}

func TestASnapshotKeepsTheFilesOfANewRelease(t *testing.T) {
	t.Parallel()
	r := newReleases(t, "first", "second")
	args := []string{"--snapshot-dir", t.TempDir(), "--group", "site=16MiB,ttl=1h", "--origin", "file:" + r.current}
	p := serve(t, args...)
	r.deploy("v2")
	p.want(value("site", "first"), reply{http.StatusOK, "v2"}) // it may have begun before the change was seen
	p.want(value("site", "second"), reply{http.StatusOK, "v2"})
	must(t, os.Remove(filepath.Join(r.current, "second")))
	must(t, os.Remove(r.current)) // as if the file system were unmounted before the stop
	p.terminate()
	r.deploy("v2")
	serve(t, args...).want(value("site", "second"), reply{http.StatusOK, "v2"})
}
