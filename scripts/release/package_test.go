package release_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const control = `Package: p2pcache
Version: 1
Architecture: all
Maintainer: nobody <nobody@localhost>
Description: the scripts of the package alone
`

// debian is a directory in which packages are installed as on a machine with systemd.
type debian struct {
	t    *testing.T
	root string
	path string // PATH with a systemctl that records how it is called
}

func newDebian(t *testing.T) debian {
	t.Helper()
	d := debian{t: t, root: t.TempDir()}
	tools := t.TempDir()
	for _, dir := range []string{"var/lib/dpkg/info", "var/lib/dpkg/updates", "run/systemd/system"} {
		if err := os.MkdirAll(filepath.Join(d.root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	write(t, filepath.Join(d.root, "var/lib/dpkg/status"), "", 0o644)
	write(t, filepath.Join(tools, "systemctl"), "#!/bin/sh\necho \"$@\" >>"+filepath.Join(d.root, "calls")+"\n", 0o755)
	d.path = tools + ":" + os.Getenv("PATH") + ":/usr/sbin:/sbin"
	return d
}

func write(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
}

// dpkg runs dpkg, and returns how it called systemctl.
func (d debian) dpkg(args ...string) (calls string) {
	d.t.Helper()
	cmd := exec.Command("dpkg", append([]string{"--root=" + d.root, "--force-script-chrootless", "--force-not-root", "--log=/dev/null"}, args...)...)
	cmd.Env = append(os.Environ(), "PATH="+d.path)
	if out, err := cmd.CombinedOutput(); err != nil {
		d.t.Fatalf("dpkg %q: %v\n%s", args, err, out)
	}
	recorded, _ := os.ReadFile(filepath.Join(d.root, "calls")) // there is none if it was not called
	_ = os.Remove(filepath.Join(d.root, "calls"))
	return strings.ReplaceAll(strings.TrimSpace(string(recorded)), "\n", "; ")
}

func (d debian) secret() string {
	text, _ := os.ReadFile(filepath.Join(d.root, "etc/p2pcache/secret")) // empty if there is none
	return string(text)
}

// buildPackage returns a package that has the scripts and the configuration of the real one.
func buildPackage(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "DEBIAN/control"), control, 0o644)
	write(t, filepath.Join(dir, "DEBIAN/conffiles"), "/etc/p2pcache/p2pcache.yaml\n", 0o644)
	write(t, filepath.Join(dir, "etc/p2pcache/p2pcache.yaml"), string(read(t, "docs/deploy/systemd/p2pcache.yaml")), 0o644)
	for name, script := range map[string]string{"postinst": "postinstall.sh", "prerm": "preremove.sh", "postrm": "postremove.sh"} {
		write(t, filepath.Join(dir, "DEBIAN", name), string(read(t, "scripts/release/"+script)), 0o755)
	}
	path := filepath.Join(t.TempDir(), "p2pcache.deb")
	if out, err := exec.Command("dpkg-deb", "--root-owner-group", "--build", dir, path).CombinedOutput(); err != nil {
		t.Fatalf("dpkg-deb: %v\n%s", err, out)
	}
	return path
}

func TestPackageUpgradesAndPurgesCleanly(t *testing.T) {
	if _, err := exec.LookPath("dpkg-deb"); err != nil && runtime.GOOS != "linux" {
		t.Skip("there is no dpkg here")
	}
	testenv.Program(t, "dpkg-deb", "dpkg")
	d, path := newDebian(t), buildPackage(t)
	if calls := d.dpkg("--install", path); calls != "daemon-reload" || len(d.secret()) < 40 {
		t.Errorf("install: systemctl %s, a secret of %d bytes; want that it does not start, and a secret", calls, len(d.secret()))
	}
	secret := d.secret()
	if calls := d.dpkg("--install", path); !strings.HasSuffix(calls, "daemon-reload; try-restart p2pcache.service") || d.secret() != secret {
		t.Errorf("upgrade: systemctl %s; want a restart, and the same secret", calls)
	}
	if calls := d.dpkg("--remove", "p2pcache"); !strings.HasPrefix(calls, "disable --now p2pcache.service") || d.secret() != secret {
		t.Errorf("removal: systemctl %s; want that it stops, and the same secret", calls)
	}
	d.dpkg("--purge", "p2pcache")
	if _, err := os.Stat(filepath.Join(d.root, "etc/p2pcache")); err == nil {
		t.Error("purge leaves /etc/p2pcache")
	}
}

// Debian 12 and Ubuntu 22.04 have a systemd without some of what the newest one offers.
func TestTheUnitNeedsNoNewSystemd(t *testing.T) {
	unit := string(read(t, "docs/deploy/systemd/p2pcache.service"))
	for _, recent := range []string{"%d", "ProcSubset", "notify-reload", "RestartSteps"} {
		if strings.Contains(unit, recent) {
			t.Errorf("the unit uses %s", recent)
		}
	}
	for _, line := range []string{"Restart=always", "StartLimitIntervalSec=0"} {
		if !strings.Contains(unit, "\n"+line+"\n") {
			t.Errorf("the unit lacks %s, and may not start again", line)
		}
	}
}
