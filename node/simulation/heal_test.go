package simulation_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// When a partition heals, the writer has the owner on its ring again before the owner has fetched
// the journal. In these histories, versions do not tell the writer that a reply is stale.
func TestWriterReadsItsWritesAsAPartitionHeals(t *testing.T) {
	const owner, writer = 0, 2
	histories := map[string]func(s *script, keys []string){
		"the owner's clock is ahead": func(s *script, keys []string) {
			s.must(s.group(owner, "loaded").Remove(s.t.Context(), keys...))
			s.want(owner, "loaded", keys, "1")
			s.state.Store(2)
			s.must(s.group(writer, "loaded").Remove(s.t.Context(), keys...))
		},
		"the tombstones have expired": func(s *script, keys []string) {
			s.state.Store(2)
			s.must(s.group(writer, "loaded").Remove(s.t.Context(), keys...))
			time.Sleep(2 * time.Minute)
			for i := range 1000 {
				s.must(s.group(writer, "loaded").Remove(s.t.Context(), fmt.Sprint("other/", i)))
			}
		},
	}
	for name, write := range histories {
		t.Run(name, func(t *testing.T) {
			playOnce(t, 3, false, node.GroupConfig{}, func(s *script) {
				keys := s.ownedBy(owner)
				written, untouched := keys[:20], keys[20:]
				heal := s.isolate(writer)
				time.Sleep(long)
				write(s, written)

				s.delayHTTP(owner, writer, 20*time.Millisecond)
				heal()
				s.awaitOwner(writer, keys[0], owner)
				s.wantMany(writer, "loaded", written[:10], "2")
				s.want(writer, "loaded", written[10:], "2")
				s.want(writer, "loaded", untouched, "0")
				s.want(writer, "kept", untouched, "0")
			})
		})
	}
}

// delayHTTP delays the requests and the replies that one member sends to another.
func (s *script) delayHTTP(from, to int, delay time.Duration) {
	s.begin(&trouble{what: "slow HTTP", link: func(p simnet.Path) simnet.Link {
		if p.From == ipOf(from) && p.To == ipOf(to) && p.Port == httpPort {
			return simnet.Link{Delay: delay}
		}
		return simnet.Link{}
	}})
}

// awaitOwner waits until a key has the given owner on a member's ring.
func (s *script) awaitOwner(member int, key string, owner int) {
	s.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for s.members[member].Owners("loaded", key, 1)[0].Name != s.members[owner].name {
		if time.Now().After(deadline) {
			s.t.Fatalf("n%d does not own %q on the ring of n%d", owner, key, member)
		}
		time.Sleep(time.Millisecond)
	}
}

// wantMany is like want, but calls GetMany.
func (s *script) wantMany(member int, group string, keys []string, want string) {
	s.t.Helper()
	values, err := s.group(member, group).GetMany(s.t.Context(), keys)
	s.must(err)
	if i := slices.IndexFunc(keys, func(key string) bool { return values[key].String() != want }); i >= 0 {
		s.t.Fatalf("GetMany(%s) at n%d has %q for %q; want %q", group, member, values[keys[i]], keys[i], want)
	}
}
