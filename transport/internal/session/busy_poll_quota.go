package session

import (
	"os"
	"sync"

	"github.com/p2pcache/p2pcache/internal/cgroup"
)

// cpuQuota returns how many cores the cgroups of this process allow, or +Inf. GOMAXPROCS does not
// show a quota of one core: the runtime rounds a quota up to at least 2. It is read once.
var cpuQuota = sync.OnceValue(func() float64 { return cgroup.CPUQuota(os.DirFS("/")) })
