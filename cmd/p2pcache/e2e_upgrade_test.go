package main_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unicode/utf16"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const (
	// firstRelease lacks memcached's protocol, and takes a secret file as it is.
	firstRelease testenv.Release = 1
	// secondRelease has one number for a value's version and its cas number.
	secondRelease testenv.Release = 2
	// lastReleaseWithoutEncryption cannot encrypt with the secret.
	lastReleaseWithoutEncryption testenv.Release = 5
)

// utf16Text returns text in UTF-16 with a byte order mark, as Windows saves it.
func utf16Text(text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = append(b, byte(unit), byte(unit>>8))
	}
	return string(b)
}

// TestValuesSurviveAnUpgradeFromEachReleaseAndBack replaces one process after another. After each
// step, every process writes a value, and every process reads all values so far.
func TestValuesSurviveAnUpgradeFromEachReleaseAndBack(t *testing.T) {
	releases := testenv.Releases(t, firstRelease)
	current, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, release := range releases {
		t.Run(release.String(), func(t *testing.T) {
			t.Parallel()
			old := release.Binary(t)
			k := mixedCluster{t: t, first: release == firstRelease, secret: file(t, "secret", "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6\n")}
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
					k.wantOldMembersLogged(current, release)
				}
			}
		})
	}
}

// mixedCluster is a cluster whose processes may be of different releases.
type mixedCluster struct {
	t      *testing.T
	first  bool       // some processes may be of the first release
	secret string     // a file
	nodes  []*process // the oldest first
	keys   []string   // that were written; each is its own value
}

func (k *mixedCluster) start(path string) {
	args := []string{slowSuspicion, "--group", "notes=1MiB,hot-ttl=0,replicas=2", "--secret-file", k.secret}
	if !k.first {
		args = append(args, memcached)
	}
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

// wantOldMembersLogged checks that the newest process, if it is of this tree, names each member to
// which it cannot encrypt, and no other.
func (k *mixedCluster) wantOldMembersLogged(current string, old testenv.Release) {
	newest := k.nodes[len(k.nodes)-1]
	if newest.cmd.Path != current {
		return
	}
	for _, p := range k.nodes {
		named := func() bool { return newest.logsOf(p, "traffic to the member is not encrypted", "upgrade it") }
		if p.cmd.Path != current && old <= lastReleaseWithoutEncryption {
			eventually(k.t, waitTimeout, "the log names "+p.name, named)
		} else if named() {
			k.t.Errorf("the log says that %s cannot encrypt", p.name)
		}
	}
}

// logsOf reports whether a line of the log names a member and contains all texts.
func (p *process) logsOf(member *process, texts ...string) bool {
	for line := range strings.Lines(p.logs.soFar()) {
		isMissing := func(text string) bool { return !strings.Contains(line, text) }
		if slices.Contains(strings.Fields(line), "member="+member.name) && !slices.ContainsFunc(texts, isMissing) {
			return true
		}
	}
	return false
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
		if k.first {
			continue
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
			if k.first { // it says "not found" if another member takes 250ms to answer
				eventually(k.t, waitTimeout, key+" is found", func() bool {
					r, err := p.do(http.MethodGet, value("notes", key), "")
					return err != nil || r.code != http.StatusNotFound
				})
			}
			p.want(value("notes", key), reply{http.StatusOK, key})
		}
		if k.first {
			continue
		}
		client := p.memcachedClient()
		for _, key := range k.keys {
			if err := client.ask("get "+key+"\r\n", valueReply(key, key)); err != nil {
				k.t.Fatal(err)
			}
		}
	}
}

// TestUpgradeAfterReplacingIncompatibleSecretFile follows the steps that the changelog gives for
// such files. No request may fail.
func TestUpgradeAfterReplacingIncompatibleSecretFile(t *testing.T) {
	testenv.Check(t)
	first := firstRelease.Binary(t)
	const fresh = "cmVwbGFjZWQgYmVmb3JlIGFuIHVwZ3JhZGU=\n"
	for name, content := range map[string]string{
		"a byte order mark": "\ufeffZm9vYmFyYmF6cXV4Zm9vYmFyYmF6\r\n",
		"UTF-16":            utf16Text("Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6\r\n"),
		"a comment":         "# cluster secret\nZm9vYmFyYmF6cXV4Zm9vYmFyYmF6\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := startReleased(t, first, content)
			_, stop := k.load(t)
			defer stop()
			for _, lines := range []string{content + "\n" + fresh, fresh + content, fresh} {
				for i := range k.nodes {
					k.writeSecret(t, i, lines)
				}
			}
			stop()
			for i := range k.nodes {
				k.upgrade(t, i)
			}
		})
	}
}

// startReleased starts three processes of a release with the same content in their secret files.
func startReleased(t *testing.T, path, content string) (k secretCluster) {
	for i := range 3 {
		k.files = append(k.files, file(t, "secret", content))
		args := []string{slowSuspicion, "--group", "notes=1MiB,hot-ttl=0", "--secret-file", k.files[i]}
		if i > 0 {
			args = append(args, "--join", k.nodes[0].gossip)
		}
		p, out := launchBinary(t, path, args...)
		p.awaitReady(out)
		k.nodes = append(k.nodes, p)
	}
	awaitAgreement(t, waitTimeout, k.nodes...)
	return k
}

// upgrade replaces a process with one of this release and the same secret file. The other processes
// keep serving.
func (k secretCluster) upgrade(t *testing.T, i int) {
	t.Helper()
	others := secretCluster{nodes: []*process{k.nodes[(i+1)%3], k.nodes[(i+2)%3]}}
	rounds, stop := others.load(t)
	defer stop()
	k.nodes[i].signal(syscall.SIGTERM)
	if code := k.nodes[i].exitCode(); code != 0 {
		t.Errorf("exit %d, want 0", code)
	}
	k.nodes[i] = serve(t, slowSuspicion, "--group", "notes=1MiB,hot-ttl=0", "--secret-file", k.files[i], "--join", others.nodes[0].gossip)
	awaitAgreement(t, waitTimeout, k.nodes...)
	for end := rounds.Load() + 4; rounds.Load() < end && !t.Failed(); {
		k.nodes[i].want(value("notes", "0-1"), reply{http.StatusOK, value("notes", "0-1")})
	}
}

// TestRollbackChangesCASOnlyOfTouchedValues pins an exception in the changelog. A touch raises a
// value's version and keeps its cas number. The second release has one number for both.
func TestRollbackChangesCASOnlyOfTouchedValues(t *testing.T) {
	testenv.Long(t)
	old := secondRelease.Binary(t)
	current, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	k := mixedCluster{t: t, secret: file(t, "secret", "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6\n")}
	k.start(current)
	client := k.nodes[0].memcachedClient()
	must := func(command, want string) {
		t.Helper()
		if err := client.ask(command, want); err != nil {
			t.Fatal(err)
		}
	}
	casOf := func(key string) (number uint64) {
		t.Helper()
		must("gets "+key+"\r\n", "VALUE "+key+" 0 1 ")
		if _, err := fmt.Fscanf(client.replies, "%d\na\nEND\n", &number); err != nil {
			t.Fatal(err)
		}
		return number
	}
	must("set plain 0 0 1\r\na\r\nset touched 0 0 1\r\na\r\ntouch touched 3600\r\n", "STORED\r\nSTORED\r\nTOUCHED\r\n")
	plain, touched := casOf("plain"), casOf("touched")

	k.start(old)
	k.stopOldest()
	client = k.nodes[0].memcachedClient()
	const cas = "cas %s 0 0 1 %d\r\nb\r\n"
	must(fmt.Sprintf(cas, "plain", plain), "STORED\r\n")
	must(fmt.Sprintf(cas, "touched", touched), "EXISTS\r\n")
	must(fmt.Sprintf(cas, "touched", casOf("touched")), "STORED\r\n")
}
