package main_test

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

// floodPackets is how many packets a stranger sends. Each alone would cause a log line.
const floodPackets = 50_000

// A stranger who sends many packets to the gossip port must neither fill the log nor disturb the
// members.
func TestAFloodOfGossipPacketsLeavesTheLogSmall(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"with a secret":    {"--secret-file", file(t, "secret", "a secret of the members")},
		"without a secret": nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := cluster(t, 2, args...)
			sendPackets(t, nodes[0].gossip)
			refused := `p2pcache_gossip_refused_total{reason="stranger"}`
			eventually(t, waitTimeout, "strangers are counted", func() bool {
				n, _ := strconv.ParseFloat(nodes[0].metric(refused), 64)
				return n > 1000 // the kernel drops some packets
			})
			awaitAgreement(t, waitTimeout, append(nodes, serve(t, append(args, slowSuspicion, "--name", "node3", "--join", nodes[0].gossip)...))...)
			nodes[0].signal(syscall.SIGTERM)
			if code := nodes[0].exitCode(); code != 0 {
				t.Errorf("exit %d", code)
			}
			log := nodes[0].wholeLog()
			if len(log) > 32<<10 {
				t.Errorf("the log has %d bytes:\n%.4000s", len(log), log)
			}
			if !regexp.MustCompile(`rejected gossip \(repeated messages suppressed\) .*times=\d{3}`).MatchString(log) {
				t.Errorf("the log does not tell how many lines were left out:\n%.4000s", log)
			}
		})
	}
}

// Both clusters have the same secret, label and names, as after copying one manifest.
func TestClustersStayApartAfterAddressReuse(t *testing.T) {
	t.Parallel()
	secret := "--secret-file=" + file(t, "secret", "a secret of the members")
	production, staging := serve(t, secret, "--name", "node1"), serve(t, secret, "--name", "node1", slowSuspicion)
	// No other test has this IP, so the ports stay free after the crash.
	crashed := serve(t, secret, "--name", "node2", "--join", production.gossip, "--listen", ownIP()+":0", "--gossip", ownIP()+":0")
	awaitAgreement(t, waitTimeout, production, crashed)
	crashed.signal(syscall.SIGKILL)
	<-crashed.exited
	awaitAgreement(t, waitTimeout, production)

	reuser := serve(t, secret, "--name", "node2", slowSuspicion, "--join", staging.gossip, "--listen", crashed.listen, "--gossip", crashed.gossip)
	reuser.awaitLogged("ignoring gossip from another cluster") // production looks for its member
	awaitAgreement(t, waitTimeout, staging, reuser)
	awaitAgreement(t, waitTimeout, production)
}

// ownIP returns a loopback IP for this process alone, if the system has that many.
func ownIP() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1"
	}
	pid := os.Getpid()
	return net.IPv4(127, byte(1+pid>>16), byte(pid>>8), byte(pid)).String()
}

// sendPackets sends packets, each with another label.
func sendPackets(t *testing.T, addr string) {
	t.Helper()
	conn, err := net.Dial("udp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for i := range floodPackets {
		if _, err := conn.Write(fmt.Appendf([]byte("\xf4\x08"), "%08d\x00", i)); err != nil {
			t.Fatal(err)
		}
	}
}
