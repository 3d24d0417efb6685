package main_test

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// TestValuesSurviveAnUpgradeFromEachReleaseAndBack replaces one process after another. After each
// step, every process writes a value, and every process reads all values so far.
func TestValuesSurviveAnUpgradeFromEachReleaseAndBack(t *testing.T) {
	const firstWithEncryption = 6
	releases := testenv.Releases(t, firstWithEncryption)
	current, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, release := range releases {
		t.Run(release.String(), func(t *testing.T) {
			t.Parallel()
			old := release.Binary(t)
			k := mixedCluster{t: t, secret: file(t, "secret", "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6\n")}
			for range 3 {
				k.start(old)
			}
			k.write()
			for _, path := range []string{current, old} {
				for range 3 {
					k.stopOldest()
					k.start(path)
					k.write()
					k.read()
				}
			}
		})
	}
}

// mixedCluster is a cluster whose processes may be of different releases.
type mixedCluster struct {
	t      *testing.T
	secret string     // a file
	nodes  []*process // the oldest first
	keys   []string   // that were written; each is its own value
}

func (k *mixedCluster) start(path string) {
	args := []string{slowSuspicion, "--group", "notes=1MiB,hot-ttl=0,replicas=2", "--secret-file", k.secret, memcached}
	if len(k.nodes) > 0 {
		args = append(args, "--join", k.nodes[0].gossip)
	}
	p, out := launchBinary(k.t, path, args...)
	p.awaitReady(out)
	k.nodes = append(k.nodes, p)
	awaitAgreement(k.t, waitTimeout, k.nodes...)
}

func (k *mixedCluster) stopOldest() {
	k.nodes[0].signal(syscall.SIGTERM)
	if code := k.nodes[0].exitCode(); code != 0 {
		k.t.Errorf("exit %d, want 0", code)
	}
	k.nodes = k.nodes[1:]
}

func (k *mixedCluster) newKey() string {
	k.keys = append(k.keys, fmt.Sprint("key", len(k.keys)))
	return k.keys[len(k.keys)-1]
}

// write writes a new key at each process by each protocol.
func (k *mixedCluster) write() {
	for _, p := range k.nodes {
		key := k.newKey()
		if r, err := p.do(http.MethodPut, value("notes", key), key); err != nil || r.code != http.StatusNoContent {
			k.t.Fatalf("PUT: %v, %v", r, err)
		}
		key = k.newKey()
		add := fmt.Sprintf("add %s 0 0 %d\r\n%[1]s\r\n", key, len(key))
		if err := p.memcachedClient().ask(add+add, "STORED\r\nNOT_STORED\r\n"); err != nil {
			k.t.Fatal(err)
		}
	}
}

// read reads all keys at each process by each protocol.
func (k *mixedCluster) read() {
	for _, p := range k.nodes {
		for _, key := range k.keys {
			p.want(value("notes", key), reply{http.StatusOK, key})
		}
		client := p.memcachedClient()
		for _, key := range k.keys {
			if err := client.ask("get "+key+"\r\n", valueReply(key, key)); err != nil {
				k.t.Fatal(err)
			}
		}
	}
}
