package serve

import (
	"fmt"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/dustin/go-humanize"

	"github.com/p2pcache/p2pcache/node"
)

// warnAboutMemory reports a problem if the groups may use more memory than the process gets. The
// garbage collector would then run all the time, or the system would kill the process.
func (s *server) warnAboutMemory() {
	var groups uint64
	for _, g := range s.plan.Groups {
		groups += uint64(sizeOf(g))
	}
	fits := true
	warn := func(name string, limit uint64) {
		if limit >= groups {
			return
		}
		const remedy = "reduce the group sizes, or provide more memory"
		fits = false
		s.log.Warn().Str("groups", humanize.IBytes(groups)).Str("limit", humanize.IBytes(limit)).
			Msgf("the cache groups may use more memory than %s allows; %s", name, remedy)
		s.problems.set(node.Problem{
			Kind:    problemMemoryLimit,
			Message: fmt.Sprintf("the cache groups may use %s of memory, but %s allows only %s", humanize.IBytes(groups), name, humanize.IBytes(limit)),
			Remedy:  remedy,
		})
	}
	warn("GOMEMLIMIT", uint64(debug.SetMemoryLimit(-1)))
	if limit, err := memlimit.FromCgroup(); err == nil { // otherwise there is no limit
		warn("the container or service", limit)
	}
	if size, err := memlimit.FromSystem(); err == nil { // otherwise it is not known
		warn("this machine", size)
	}
	if fits {
		s.problems.clear(problemMemoryLimit)
	}
}
