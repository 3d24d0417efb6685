package membership_test

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/membership"
)

var restarts = flag.Int("restarts", 50, "how often members start again in each way")

// ways are the ways in which a member restarts a moment after it was killed.
var ways = map[string]struct {
	// place returns the numbers of its name and address at the i-th restart.
	place func(i int) (name, addr int)
	late  int // how many percent of restarts may take more than 2 s
}{
	"in place": {place: func(int) (int, int) { return 4, 4 }},

	// The others accept it once they have found out that the previous run is dead. One in 200
	// restarts takes so long. The limit is higher, to exclude failures by chance.
	"same name at a new place": {place: func(i int) (int, int) { return 4, 5 + i }, late: 8},

	"new name at the place": {place: func(i int) (int, int) { return 5 + i, 4 }},
}

func TestMembersThatStartAgainAreThereSoon(t *testing.T) {
	t.Parallel()
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, 0, func(s *simulation) {
				for i := range 4 {
					s.start(i, 0)
				}
				slowest, late := time.Duration(0), 0
				for i := range *restarts {
					name, addr := way.place(i)
					began := time.Now()
					s.listenAt(name, addr)
					s.join(name, 0)
					s.agree(3*time.Second, s.numbers()...)
					took := time.Since(began)
					if slowest = max(slowest, took); took > 2*time.Second {
						late++
					}
					s.kill(name)
					if addr == 4 && name != 4 {
						// Otherwise, most gossip would go to dead members: see gossipToDeadProbes.
						time.Sleep(3 * time.Second)
					}
				}
				t.Logf("the slowest of %d took %v", *restarts, slowest)
				if 100*late > way.late**restarts {
					t.Errorf("%d of %d took more than 2s", late, *restarts)
				}
			})
		})
	}
}

// This test uses UDP and TCP, so file descriptors could be left open.
func TestMembersThatStartAgainLeaveNothing(t *testing.T) {
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			ignore, before := goleak.IgnoreCurrent(), descriptors(t)
			all := []*membership.Cluster{start(t, config("a")), start(t, config("b")), start(t, config("c"))}
			join(t, all[1], all[0])
			join(t, all[2], all[0])
			addrs := map[int]string{}
			for i := range min(5, *restarts) {
				name, addr := way.place(i)
				cfg := config(fmt.Sprint("m", name))
				if addrs[addr] != "" {
					cfg.Bind = addrs[addr]
				}
				c := start(t, cfg)
				addrs[addr] = c.Self().GossipAddr
				join(t, c, all[0])
				agree(t, append(all, c)...)
				closeCluster(t, c)
			}
			for _, c := range all {
				closeCluster(t, c)
			}
			expectNoLeaks(t, ignore, before)
		})
	}
}
