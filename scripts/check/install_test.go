//go:build unix

package check_test

import "testing"

func TestAPackageIsAnnouncedBeforeSudoRuns(t *testing.T) {
	c := clone{t, t.TempDir()}
	c.copy("scripts/check/install.sh")
	path := c.withoutPostgres(`echo sudo has run >>said.log; [ "$1" = -n ] && shift; exec "$@"`)
	const script = `source scripts/check/install.sh; need no-such-program=tools >/dev/null 2>>said.log; head -n 1 said.log`
	run(t, c.dir, "env", path, "bash", "-c", script).want(t, 0, "missing Debian packages: tools", "apt-get")
}
