package integration_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// A saved cluster is a directory with the snapshot directories of three members, and with a list of
// the items that they served before they stopped. Those in testdata stand for the files that users
// have, so they must never be written again.
const (
	savedByRelease4 = "testdata/snapshots/21ef5e2d"
	savedByRelease5 = "testdata/snapshots/b7f46a99"
	savedByRelease6 = "testdata/snapshots/1a7ad3c8"
	savedByRelease7 = "testdata/snapshots/0209462c"
	savedItemsFile  = "items.txt"
)

var saveClusterTo = flag.String("save-cluster", "", "save a cluster's snapshots in this new `directory`")

// savedKeys has the keys of a saved cluster by their groups.
var savedKeys = map[string][]string{
	"g":      slices.Concat(testKeys(30), []string{"", "\x00\xff", "touched"}, removedAfterAStop),
	"loaded": append(testKeys(10), "never stale"),
	"full":   testKeys(30),
}

// removedAfterAStop are removed after the first member has stopped, so its snapshot still has
// values of these keys. Only the journals in the other snapshots say that they were removed.
var removedAfterAStop = []string{
	"removed:1", "removed:2", "removed:3", "removed:4", "removed:5", "removed:6",
	"prefix:1", "prefix:2", "prefix:3", "prefix:4", "prefix:5", "prefix:6",
}

func TestTheSnapshotsOfAReleasedClusterAreRestoredWhole(t *testing.T) {
	clusters := map[string]string{
		"release 4": savedByRelease4,
		"release 5": savedByRelease5,
		"release 6": savedByRelease6,
		"release 7": savedByRelease7,
	}
	if *saveClusterTo != "" {
		simulate(t, func(_ *testing.T, s simulation) { s.saveCluster(*saveClusterTo) })
		clusters["today"] = *saveClusterTo
	}
	for writer, saved := range clusters {
		t.Run(writer, func(t *testing.T) {
			simulate(t, func(_ *testing.T, s simulation) { s.wantRestored(saved) })
		})
	}
}

// These are sizes of the group "full". It is saved with too little room for a handoff, so that a
// snapshot has a second file. It is restored with enough room, so that nothing is evicted.
const (
	tightBytes = 20 << 10
	roomyBytes = 1 << 20
)

// saveCluster fills a cluster, and stops first one member and then the other two.
func (s simulation) saveCluster(dir string) {
	t := s.t
	all := s.startSavedCluster(dir, loadSavedKey, tightBytes)
	fillSavedCluster(all[0])
	items := listItems(all[0], "full") // before the handoff evicts some of them

	stopAll(all[0])
	g := all[1].g
	mustSet(t, g, savedKeys["g"][0], "replaced")
	err := errors.Join(g.Remove(t.Context(), removedAfterAStop[:6]...), g.RemovePrefix(t.Context(), "prefix:"))
	if err != nil {
		t.Fatal(err)
	}
	items += listItems(all[1], "g", "loaded")
	stopAll(all[1:]...)

	if err := os.WriteFile(filepath.Join(dir, savedItemsFile), []byte(items), 0o600); err != nil {
		t.Fatal(err)
	}
}

func loadSavedKey(ctx context.Context, key string) (node.Value, error) {
	if key == "never stale" {
		node.SetStale(ctx, node.Stale{})
	}
	return node.Value{Data: []byte(key)}, nil
}

func fillSavedCluster(m *machine) {
	t := m.s.t
	for i, key := range savedKeys["g"] {
		ttl := time.Duration(i%3) * time.Hour
		mustUpdate(t, m.g, key, node.Update{Op: node.Put, Data: []byte(key), Flags: uint32(i), TTL: ttl})
	}
	mustUpdate(t, m.g, "touched", node.Update{Op: node.Touch, TTL: 5 * time.Hour})
	for _, key := range savedKeys["full"] {
		mustSet(t, m.groupNamed("full"), key, key+strings.Repeat(".", 1000))
	}
	listItems(m, "loaded")
}

// wantRestored starts a copy of a saved cluster while its origin is down, and then restarts it.
func (s simulation) wantRestored(saved string) {
	t, dir := s.t, s.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(saved)); err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile(filepath.Join(dir, savedItemsFile))
	if err != nil {
		t.Fatal(err)
	}
	down := func(context.Context, string) (node.Value, error) {
		return node.Value{}, errors.New("the origin is down")
	}

	time.Sleep(time.Minute) // each simulation starts at the same time, and saveCluster takes less
	all := s.startSavedCluster(dir, down, roomyBytes)
	wantItems(all, string(want))

	stopAll(all...)
	all = s.startSavedCluster(dir, down, roomyBytes)
	wantItems(all, string(want))

	time.Sleep(savedTTL)
	loaded := all[0].groupNamed("loaded")
	wantMany(t, loaded, testKeys(10))
	if v, err := loaded.Get(t.Context(), "never stale"); err == nil {
		t.Errorf("%q is served after its TTL", v)
	}
}

const savedTTL = 3 * time.Minute

// startSavedCluster starts three members whose snapshot directories are in dir.
func (s simulation) startSavedCluster(dir string, load node.Loader, fullBytes int64) (all []*machine) {
	groups := map[string]node.GroupConfig{
		"loaded": {
			Load: load, OriginID: "origin", Replicas: 2,
			TTL: savedTTL, StaleIfError: time.Hour, RefreshAhead: -1,
		},
		"full": {MaxBytes: fullBytes},
	}
	var nodes []*node.Node
	for _, name := range []string{"m0", "m1", "m2"} {
		m := &machine{s: s, name: name, dir: filepath.Join(dir, name), group: node.GroupConfig{Replicas: 2}}
		m.start(nil)
		for group, cfg := range groups {
			nodetest.Group(s.t, []*node.Node{m.Node}, group, cfg)
		}
		all = append(all, m)
		nodes = append(nodes, m.Node)
	}
	for _, m := range all[1:] {
		m.join(all[0])
	}
	nodetest.WaitAgreed(s.t, nodes...)
	return all
}

func (m *machine) groupNamed(name string) *node.Group {
	g, ok := m.Group(name)
	if !ok {
		m.s.t.Fatalf("%s has no group %s", m.name, name)
	}
	return g
}

// listItems returns a line for each saved key of some groups, with all that a caller learns of it.
func listItems(m *machine, groups ...string) string {
	var lines strings.Builder
	for _, group := range groups {
		for _, key := range savedKeys[group] {
			item, err := m.groupNamed(group).GetItem(m.s.t.Context(), key)
			fmt.Fprintf(&lines, "%s %q: %s\n", group, key, describeItem(item, err))
		}
	}
	return lines.String()
}

func describeItem(item node.Item, err error) string {
	if errors.Is(err, node.ErrNotFound) {
		return "not found"
	}
	if err != nil {
		return err.Error()
	}
	expires := "never"
	if item.TTL != 0 {
		expires = time.Now().Add(item.TTL).UTC().Format(time.TimeOnly)
	}
	const format = "%.16q, %d bytes, flags %d, cas %d, expires %s"
	return fmt.Sprintf(format, item.Data, len(item.Data), item.Flags, item.CAS, expires)
}

func wantItems(all []*machine, want string) {
	wanted := strings.Split(want, "\n")
	for _, m := range all {
		for i, line := range strings.Split(listItems(m, "full", "g", "loaded"), "\n") {
			if line != wanted[i] {
				m.s.t.Errorf("%s serves\n%s, want\n%s", m.name, line, wanted[i])
			}
		}
	}
}
