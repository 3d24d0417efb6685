package peers_test

import (
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// viewAt returns the group's view at the member self, after a history of views since the last
// settled one. Each letter is a member, and a capital one is leaving. The first cleared views are
// cleared.
func viewAt(t *testing.T, self rune, replicas uint32, cleared uint64, history ...string) *peers.View {
	c := newCluster(t, "a")
	ring := c.NewGroupRing("g", 0)
	g := ring.Group()
	g.Replicas = replicas
	agreement := peers.Agreement{Self: view.ID{Process: uint64(self)}, Cleared: cleared}
	for i, members := range history {
		v := &view.View{Header: view.Header{Tag: uint64(i + 1), Number: uint64(i + 1)}}
		for _, letter := range members {
			name := unicode.ToLower(letter)
			profile := view.Profile{Name: string(name), Addr: string(name) + ":1", Weight: 1, Groups: view.PackGroups([]view.Group{g})}
			v.Members = append(v.Members, view.Member{ID: view.ID{Process: uint64(name)}, Profile: profile, Leaving: letter != name})
		}
		agreement.History = append(agreement.History, v)
	}
	c.SetAgreement(agreement)
	return ring.View()
}

// namesOf returns a letter for each peer of the member self.
func namesOf(self rune, all []*peers.Peer) (names string) {
	for _, p := range all {
		if p.IsSelf() {
			names += string(self)
		} else {
			names += p.Name
		}
	}
	return names
}

// evenHashes yields hashes from all over the ring.
func evenHashes(yield func(uint64) bool) {
	for i := uint64(0); i < 300 && yield(i*(^uint64(0)/300)); i++ {
	}
}

var histories = [][]string{
	{"abc", "abcd"},
	{"abc", "aBc"},
	{"abcd", "abc"},
	{"abc", "abcd", "abcde"},
	{"abc", "abcd", "Abcd"},
}

// eachMove calls check for some keys of each history. before and after are their holders, and views
// has the view of each member.
func eachMove(t *testing.T, cleared func(views int) int, check func(hash uint64, before, after string, views map[rune]*peers.View)) {
	for _, history := range histories {
		for replicas := uint32(1); replicas <= 3; replicas++ {
			views := make(map[rune]*peers.View)
			for _, name := range strings.ToLower(history[len(history)-1]) {
				views[name] = viewAt(t, name, replicas, uint64(cleared(len(history))), history...)
			}
			first := viewAt(t, 'a', replicas, 1, history[0])
			for hash := range evenHashes {
				check(hash, namesOf('a', first.Holders(hash)), namesOf('a', views['a'].Holders(hash)), views)
				if t.Failed() {
					t.Fatalf("the history is %q, with %d replicas", history, replicas)
				}
			}
		}
	}
}

func allCleared(views int) int { return views }

func TestEachNewHolderIsSentTheEntry(t *testing.T) {
	eachMove(t, allCleared, func(hash uint64, before, after string, views map[rune]*peers.View) {
		var served string
		for _, name := range before {
			if v := views[name]; v != nil {
				served += string(name) + namesOf(name, v.Receivers(hash))
			}
		}
		for _, name := range after {
			if served != "" && !strings.ContainsRune(served, name) {
				t.Errorf("%c gets nothing when a key moves from %s to %s", name, before, after)
			}
		}
	})
}

// The replicas may have evicted their entries.
func TestFormerOwnerSendsToNewOwner(t *testing.T) {
	eachMove(t, allCleared, func(hash uint64, before, after string, views map[rune]*peers.View) {
		former := rune(before[0])
		if v := views[former]; v != nil && before[0] != after[0] && !strings.Contains(namesOf(former, v.Receivers(hash)), after[:1]) {
			t.Errorf("%c does not send a key that moves from %s to %s", former, before, after)
		}
	})
}

func TestWriteReachesAllWhoMayHaveTheKey(t *testing.T) {
	eachMove(t, allCleared, func(hash uint64, before, after string, views map[rune]*peers.View) {
		owner := rune(after[0])
		reached := after + namesOf(owner, views[owner].FormerHolders(hash))
		for _, name := range before {
			if views[name] != nil && !strings.ContainsRune(reached, name) {
				t.Errorf("%c misses the writes of a key that moves from %s to %s", name, before, after)
			}
		}
	})
}

func TestNewOwnerActsOnlyOnceTheViewIsCleared(t *testing.T) {
	eachMove(t, func(int) int { return 1 }, func(hash uint64, before, after string, views map[rune]*peers.View) {
		v := views[rune(after[0])]
		if before[0] != after[0] && (v.Acts(hash) || v.FormerOwner(hash) != before[:1]) {
			t.Errorf("the key moves from %s to %s; its owner acts: %v, and waits for %q", before, after, v.Acts(hash), v.FormerOwner(hash))
		}
	})
	eachMove(t, allCleared, func(hash uint64, _, after string, views map[rune]*peers.View) {
		for name, v := range views {
			if v.Acts(hash) != (name == rune(after[0])) {
				t.Errorf("the holders are %s, and %c acts: %v", after, name, v.Acts(hash))
			}
		}
	})
}

func TestWritesOfAllKeysOutwaitAnExcludedMemberThatWasRestoring(t *testing.T) {
	for _, wasRestoring := range []bool{false, true} {
		c := newCluster(t, "a")
		ring := c.NewGroupRing("g", 0)
		member := func(name string, isRestoring bool) view.Member {
			g := ring.Group()
			g.Restoring = isRestoring
			profile := view.Profile{Name: name, Addr: name + ":1", Weight: 1, Groups: view.PackGroups([]view.Group{g})}
			return view.Member{ID: view.ID{Process: uint64(name[0])}, Profile: profile}
		}
		a, b := member("a", false), member("b", wasRestoring)
		c.SetAgreement(peers.Agreement{Self: a.ID, Cleared: 1, History: view.History{
			{Header: view.Header{Tag: 1, Number: 1}, Members: view.Members{a, b}},
			{Header: view.Header{Tag: 2, Number: 2, Fence: time.Second}, Members: view.Members{a}},
		}})
		waitsForAll := true
		for hash := range evenHashes {
			waitsForAll = waitsForAll && ring.View().HasLeasedOutsider(hash)
		}
		if waitsForAll != wasRestoring {
			t.Errorf("it was restoring: %v; the writes of all keys wait: %v", wasRestoring, waitsForAll)
		}
	}
}

func TestMemberThatHasOnlyGainedKeysHasNothingToMove(t *testing.T) {
	skipped := 0
	eachMove(t, allCleared, func(hash uint64, before, after string, views map[rune]*peers.View) {
		for _, name := range before {
			if v := views[name]; v != nil && v.HasOnlyGainedKeys() {
				skipped++
				if !v.Holds(hash) || len(v.Receivers(hash)) > 0 {
					t.Errorf("%c skips a key that moves from %s to %s", name, before, after)
				}
			}
		}
	})
	if skipped == 0 {
		t.Error("no member skips its scan")
	}
}
