package simulation_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// hosts is a script whose members have snapshots and small journals, and restart on their hosts.
type hosts struct {
	*script
	latest map[int]int // by host: the index of its last member
}

// playOnHosts runs a script on some hosts whose members hold all keys.
func playOnHosts(t *testing.T, count int, run func(hosts)) {
	t.Helper()
	playWithSnapshots(t, func(s *script) {
		h := hosts{script: s, latest: make(map[int]int)}
		h.useDefaults()
		for host := range count {
			h.up(host)
		}
		h.fill()
		run(h)
	})
}

func (h hosts) up(hosts ...int) {
	for _, host := range hosts {
		how := launch{name: fmt.Sprint("n", host), ip: ipOf(host)}
		h.add(how, node.GroupConfig{MaxBytes: 1 << 20, MaxKeyBytes: 4096})
		h.latest[host] = len(h.members) - 1
	}
	time.Sleep(10 * time.Second)
}

func (h hosts) down(host int) {
	h.leave(h.members[h.latest[host]])
	time.Sleep(10 * time.Second)
}

func (h hosts) restart(host int) {
	h.down(host)
	h.up(host)
}

func (h hosts) remove(host int, keys []string) {
	h.both(h.latest[host], func(g *node.Group) error { return g.Remove(h.t.Context(), keys...) })
}

// overflow makes the journals of a host forget their earlier writes.
func (h hosts) overflow(host int) {
	for i := range 400 {
		h.remove(host, []string{fmt.Sprintf("%d%1000d", h.now(), i)})
	}
}

// wantNoLoss checks that no value is lost or reloaded while a function runs.
func (h hosts) wantNoLoss(what string, run func()) {
	h.t.Helper()
	before := h.values()
	h.state.Add(1)
	run()
	changed := 0
	for i, value := range h.values() {
		if value != before[i] {
			changed++
		}
	}
	if changed > 0 {
		h.t.Errorf("%s has cost %d of %d values", what, changed, len(before))
	}
}

// values returns the values of all keys in both groups. That of a failed Get is empty.
func (h hosts) values() (all []string) {
	for _, group := range []string{"kept", "loaded"} {
		for _, key := range h.keys {
			v, _ := h.group(h.latest[0], group).Get(h.t.Context(), key)
			all = append(all, v.String())
		}
	}
	return all
}

// The writer is cut off, and removes keys of the holder. No restore waits for its process after
// these restarts.
func TestRestartsAroundAPartitionUndoNoRemoval(t *testing.T) {
	const holder, writer, successor = 0, 1, 2
	for name, restart := range testenv.Only(map[string]func(h hosts, heal func()){
		"the writer restarts behind the partition": func(h hosts, heal func()) {
			h.restart(writer)
			heal()
		},
		"it heals while the writer is down": func(h hosts, heal func()) {
			h.down(writer)
			heal()
			h.up(writer)
		},
		"the holder restarts before the writer is back": func(h hosts, heal func()) {
			h.down(writer)
			heal()
			time.Sleep(long)
			h.restart(holder)
			h.up(writer)
		},
		"the holder is replaced, and all restart": func(h hosts, heal func()) {
			h.up(successor)
			h.down(holder)
			h.down(writer)
			h.down(successor)
			heal()
			h.up(successor, writer, holder)
		},
		"it lasts for over an hour": func(h hosts, heal func()) {
			time.Sleep(61 * time.Minute)
			h.down(holder)
			h.down(writer)
			heal()
			h.up(holder, writer)
		},
	}, "the writer restarts behind the partition") {
		t.Run(name, func(t *testing.T) {
			playOnHosts(t, 2, func(h hosts) {
				own := h.ownedBy(holder)
				removed, set, untouched := own[:10], own[10], own[11:]
				heal := h.isolate(writer)
				time.Sleep(long)
				h.remove(writer, removed)
				h.must(h.group(writer, "kept").Set(h.t.Context(), set, node.Value{Data: []byte("set")}))
				restart(h, heal)
				time.Sleep(long)

				reader := h.latest[writer]
				h.want(reader, "loaded", removed, "1")
				h.want(reader, "kept", removed, "")
				h.want(reader, "kept", []string{set}, "set")
				h.want(reader, "kept", untouched, "0")
				h.want(reader, "loaded", untouched, "0")
			})
		})
	}
}

// The writer's journal has forgotten the removals. Only values that can be reloaded are dropped.
func TestOverflowBehindAPartitionCostsOnlyLoadedValues(t *testing.T) {
	const holder, writer = 0, 1
	playOnHosts(t, 2, func(h hosts) {
		own := h.ownedBy(holder)
		heal := h.isolate(writer)
		time.Sleep(long)
		h.remove(writer, own[:10])
		h.overflow(writer)
		h.down(writer)
		heal()
		h.up(writer)
		h.want(holder, "loaded", own[:10], "1")
		h.want(holder, "kept", own[10:], "0")
	})
}

// Both members of the other side stop. After an hour, the first one passes no journal on.
func TestASideThatStopsInTurnLeavesNoStaleLoad(t *testing.T) {
	testenv.Long(t)
	for _, lasts := range testenv.First(1, []time.Duration{long, 61 * time.Minute}) {
		t.Run(lasts.String(), func(t *testing.T) {
			playOnHosts(t, 3, func(h hosts) {
				own := h.ownedBy(0)
				removed := own[:len(own)/2]
				heal := h.isolate(1, 2)
				time.Sleep(lasts)
				h.remove(1, removed)
				h.down(1)
				h.down(2)
				heal()
				h.up(1, 2)
				h.want(0, "loaded", removed, "1")
				if lasts < time.Hour {
					h.want(0, "kept", removed, "")
					h.want(0, "loaded", own[len(removed):], "0")
				}
			})
		})
	}
}

// The writes around a parting are applied once at most, so later restarts cost no value.
func TestRestartsAfterAPartingCostNoValue(t *testing.T) {
	testenv.Long(t)
	for name, part := range map[string]func(hosts){
		"a restart while another member is cut off": func(h hosts) {
			heal := h.isolate(1)
			time.Sleep(10 * time.Second)
			h.restart(0)
			heal()
		},
		"a stop behind a partition": func(h hosts) {
			heal := h.isolate(2)
			time.Sleep(10 * time.Second)
			h.overflow(2)
			h.remove(2, h.keys[:100])
			h.down(2)
			heal()
			h.up(2)
		},
		"a stop behind a partition during a deploy": func(h hosts) {
			heal := h.isolate(2)
			time.Sleep(long)
			h.remove(2, h.keys)
			h.down(2)
			h.restart(0)
			h.restart(1)
			heal()
			h.up(2)
		},
		"a join as the partition heals": func(h hosts) {
			heal := h.isolate(2)
			time.Sleep(long)
			h.remove(2, h.keys)
			h.restart(2)
			heal()
			h.up(3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			playOnHosts(t, 3, func(h hosts) {
				part(h)
				time.Sleep(long)
				for _, host := range []int{2, 1, 0} {
					h.overflow(0)
					h.remove(0, h.keys[:100])
					h.wantNoLoss(fmt.Sprint("a restart of n", host), func() { h.restart(host) })
				}
				h.wantNoLoss("a restart of all", func() {
					h.leaveTogether()
					h.up(slices.Sorted(maps.Keys(h.latest))...)
				})
			})
		})
	}
}
