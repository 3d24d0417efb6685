package main_test

import (
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

func TestAMemberRestartsWithTheNewAddressOfItsMachine(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	isolate := []string{"--net", "--map-root-user"}
	if exec.Command("unshare", append(isolate, "sh", "-c", "nsenter --version && ip link set lo up")...).Run() != nil {
		testenv.Missing(t, "unshare, nsenter and ip, and user namespaces")
	}
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	p, ready := run(t, exec.Command("unshare", slices.Concat(isolate, []string{
		"bash", "-c", `ip link set lo up && ip address add 10.0.0.1/32 dev lo && exec "$0" "$@" --config <(echo 'groups: {pages: 1MiB}')`,
		path, "serve", "--listen", ":9999", "--gossip", ":7946", "--insecure",
	})...))
	p.awaitReady(ready)
	change := exec.Command("nsenter", "--target", strconv.Itoa(p.cmd.Process.Pid), "--user", "--net", "--preserve-credentials",
		"sh", "-ec", "ip address del 10.0.0.1/32 dev lo; ip address add 10.0.0.2/32 dev lo")
	if out, err := change.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	p.awaitLogged("advertise=10.0.0.2:9999 gossip=10.0.0.2:7946 groups=1")
	p.terminate()
}
