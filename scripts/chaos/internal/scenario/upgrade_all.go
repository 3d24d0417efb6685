//go:build linux

package scenario

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
)

const (
	// Lives of loaded values and of values that are Set. They differ, so that a mix-up shows.
	loadedLife, setLife = time.Hour, 2 * time.Hour

	// lifeSlack is by how much an expiry may move: a remaining life takes time to reach a member.
	lifeSlack = time.Second
	// downtime is how long no node runs. It is longer, so it shows if it is added to a life.
	downtime = 2 * lifeSlack
)

// upgradeOfAll returns the scenario in which this tree's nodes read the snapshots of a release.
func upgradeOfAll() Scenario {
	return Scenario{
		Name: "upgrade-all",
		About: "all 3 members of each release that has snapshots get SIGTERM together, start as this tree's, and then restart once more: " +
			"each value that was loaded or Set is back with its flags and its expiry; no load; no invalidated value served",
		Released: true, nodes: 3, secret: true, snapshots: true, noOrigin: true, memcached: true, quiet: true,
		keys: 500, ttl: loadedLife, run: upgradeAll,
	}
}

// entry is what the cluster must have for a key.
type entry struct {
	group string
	key   int
	set   bool          // it is Set, not loaded
	flags uint32        // only without an origin
	life  time.Duration // if zero, it does not expire

	removed  bool
	value    []byte    // that is stored, and may then be removed
	from, to time.Time // it was stored between them
}

// planEntries returns entries of all kinds. Every fifth is removed.
func (r *Run) planEntries() (entries []*entry) {
	for i := range r.Keys {
		lifeOfHalf := setLife * time.Duration(i/2%2)
		withOrigin := &entry{group: group, key: r.coldKey(i), life: loadedLife}
		if i%2 == 0 {
			withOrigin.set, withOrigin.life = true, lifeOfHalf
		}
		kept := &entry{group: noOriginGroup, key: i, set: true, life: lifeOfHalf}
		if i%3 > 0 {
			kept.flags = ^uint32(i)
		}
		for _, e := range []*entry{{group: group, key: i}, withOrigin, kept} {
			e.removed, e.value = i%5 == 0, r.values.Value(e.key, 1)
			entries = append(entries, e)
		}
	}
	return entries
}

// upgradeAll stops the nodes of a release together with snapshots, starts them as this tree's, and
// then restarts them once more. After each start, all values that were loaded or Set must have
// their flags and their expiry, and cause no load. No removed value may return.
func upgradeAll(r *Run) error {
	entries, nodes := r.planEntries(), r.cluster.Nodes()
	memcached := slices.DeleteFunc(r.cluster.Targets(noOriginGroup), func(t load.Target) bool { return t.Memcached == nil })
	if err := r.parallel(readersAtOnce, len(entries), func(i int) error {
		return r.store(entries[i], nodes[i/3%len(nodes)], memcached[i/3%len(nodes)].Memcached)
	}); err != nil {
		return err
	}
	for _, n := range nodes {
		n.Binary = r.Binary
	}
	// The second restart shows that what came from the old format is saved whole in the new one.
	returned := 0
	for _, step := range []string{"upgrade", "next restart"} {
		r.fault("%s: SIGTERM of all members", step)
		if err := cluster.Each(nodes, (*cluster.Node).Terminate); err != nil {
			return err
		}
		r.sleep(downtime)
		if err := r.startInTurn(r.shuffled(nodes)); err != nil {
			return err
		}
		if err := r.agree(10 * time.Second); err != nil {
			return err
		}
		returned += r.checkEntries(step, entries)
	}
	r.none(removedServed, returned)
	return nil
}

// store loads or sets an entry through a node, and removes it if it is to be removed.
func (r *Run) store(e *entry, n *cluster.Node, client *memcache.Client) (err error) {
	e.from = time.Now()
	switch {
	case e.group == noOriginGroup: // only memcached's clients can give flags
		err = client.Set(&memcache.Item{Key: oracle.Key(e.key), Value: e.value, Flags: e.flags, Expiration: int32(e.life.Seconds())})
	case e.set:
		err = r.putFor(e.url(n), e.value, e.life)
	default:
		err = r.load.Get(r.ctx, r.target(n), e.key)
	}
	e.to = time.Now()
	if err != nil || !e.removed {
		return err
	}
	if e.group == group {
		r.values.Write(e.key)
	}
	return r.remove(e.url(n))
}

func (e *entry) url(n *cluster.Node) string { return n.GroupURL(e.group) + oracle.Key(e.key) }

// The ways in which a reply can differ from an entry.
const (
	valueLost    = "values lost"
	flagsChanged = "flags changed"
	lifeChanged  = "expiries changed"
)

// checkEntries reads each entry once, and returns how many removed values were served.
func (r *Run) checkEntries(step string, entries []*entry) (returned int) {
	nodes, loads := r.cluster.Up(), 0
	var mu sync.Mutex // guards faults
	faults := map[string]int{}
	_ = r.parallel(readersAtOnce, len(entries), func(i int) error {
		e, n := entries[i], nodes[(i/3+1)%len(nodes)]
		if fault, detail := r.compare(e, n); fault != "" {
			r.timeline.Complain("%s: %s: %s", e.url(n), fault, detail)
			mu.Lock()
			defer mu.Unlock()
			faults[fault]++
		}
		return nil
	})
	for _, e := range entries {
		if e.group == group && !e.removed {
			loads += r.origin.Loads(e.key)
		}
	}
	for _, fault := range []string{valueLost, flagsChanged, lifeChanged} {
		r.none(fault+" after the "+step, faults[fault])
	}
	r.none("loads after the "+step, loads)
	return faults[removedServed]
}

// compare gets an entry from a node. The fault is empty if the reply is right.
func (r *Run) compare(e *entry, n *cluster.Node) (fault, detail string) {
	began := time.Now()
	reply, value, err := r.send(http.MethodGet, e.url(n), nil, nil)
	if err != nil {
		return valueLost, err.Error()
	}
	same, flags := bytes.Equal(value, e.value), reply.header.Get("Gocache-Flags")
	switch ttl := reply.header.Get("Gocache-Ttl"); {
	case e.removed && same:
		return removedServed, fmt.Sprintf("%.60q", value)
	case e.removed && (reply.status == http.StatusNotFound || e.group == group && reply.status == http.StatusOK):
		return "", ""
	case !same:
		return valueLost, fmt.Sprintf("status %d: %.60q", reply.status, value)
	case cmp.Or(flags, "0") != fmt.Sprint(e.flags):
		return flagsChanged, fmt.Sprintf("%q, want %d", flags, e.flags)
	case !e.hasLeft(ttl, began, time.Now()):
		return lifeChanged, fmt.Sprintf("%q ms are left of %v after %v", ttl, e.life, time.Since(e.to))
	}
	return "", ""
}

// hasLeft reports whether the entry had this Gocache-Ttl at some moment between two times.
func (e *entry) hasLeft(ttl string, from, to time.Time) bool {
	if e.life == 0 {
		return ttl == ""
	}
	ms, err := strconv.Atoi(ttl)
	age := e.life - time.Duration(ms)*time.Millisecond
	return err == nil && age >= from.Sub(e.to)-lifeSlack && age <= to.Sub(e.from)+lifeSlack
}
