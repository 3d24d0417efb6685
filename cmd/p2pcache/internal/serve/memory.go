package serve

import (
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/dustin/go-humanize"
)

// warnAboutMemory logs a warning if the groups may use more memory than the process gets. The
// garbage collector would then run all the time, or the system would kill the process.
func (s *server) warnAboutMemory() {
	var groups uint64
	for _, g := range s.plan.Groups {
		groups += uint64(sizeOf(g))
	}
	warn := func(name string, limit uint64) {
		if limit < groups {
			s.log.Warn().Str("groups", humanize.IBytes(groups)).Str("limit", humanize.IBytes(limit)).
				Msgf("the groups may use more memory than %s allows: raise it, or make the groups smaller", name)
		}
	}
	warn("GOMEMLIMIT", uint64(debug.SetMemoryLimit(-1)))
	if limit, err := memlimit.FromCgroup(); err == nil { // otherwise there is no limit
		warn("the container or service", limit)
	}
	if size, err := memlimit.FromSystem(); err == nil { // otherwise it is not known
		warn("this machine", size)
	}
}
