package node

import (
	"fmt"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/sysmem"
)

const problemMemoryOvercommitted ProblemKind = "memory-overcommitted"

// rereadLimitsAfter is how long the limits of the system are remembered. Reading them parses
// several files, and a container is seldom resized.
const rereadLimitsAfter = time.Minute

// memoryLimit is how much memory the process may use, and who says so.
type memoryLimit struct {
	bytes float64 // a float, because sums of sizes may overflow an integer
	setBy string
}

// memoryBudget compares the sizes of a node's groups with the memory of the process. The zero value
// is ready to use, and it is safe for concurrent use.
type memoryBudget struct {
	mu      sync.Mutex         // guards following
	byGroup map[*Group]float64 // the live heap of each group once it is full
	heap    float64            // their sum
	system  memoryLimit        // beyond which the process is killed or throttled
	readAt  time.Time          // of system
}

// checkMemory counts the present size of a group. If the groups no longer fit, it logs that now.
func (g *Group) checkMemory() {
	n := g.node
	n.memory.count(g)
	n.problemLog.noteBegun(n.memory.problems(), time.Now())
}

// count notes the size of a group, which is none once it is closed.
func (b *memoryBudget) count(g *Group) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.heap -= b.byGroup[g]
	delete(b.byGroup, g)
	if g.ctx.Err() != nil {
		return
	}
	bytes := float64(g.store.Raw.MaxBytes())
	if g.options.Own != nil && !g.options.Local { // a memo cache also keeps its values decoded
		bytes *= 2
	}
	if b.byGroup == nil {
		b.byGroup = make(map[*Group]float64)
	}
	b.byGroup[g] = bytes
	b.heap += bytes
}

func (b *memoryBudget) problems() []Problem {
	system := b.systemLimit()
	b.mu.Lock()
	heap := b.heap
	b.mu.Unlock()
	return memoryProblems(heap, readGCSettings(), system)
}

func (b *memoryBudget) systemLimit() memoryLimit {
	b.mu.Lock()
	limit := b.system
	isFresh := time.Since(b.readAt) < rereadLimitsAfter
	b.mu.Unlock()
	if isFresh {
		return limit
	}
	system := sysmem.Read()
	limit = memoryLimit{float64(system.Bytes), system.SetBy}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.system = limit
	b.readAt = time.Now()
	return limit
}

// gcSettings has the settings of Go's garbage collector.
type gcSettings struct {
	limit  float64 // GOMEMLIMIT
	growth float64 // the factor by which the heap grows between collections, as GOGC sets it
}

func readGCSettings() gcSettings {
	samples := [...]metrics.Sample{{Name: "/gc/gomemlimit:bytes"}, {Name: "/gc/gogc:percent"}}
	metrics.Read(samples[:])
	percent := max(int64(samples[1].Value.Uint64()), 0) // "off" is -1, and then the program has its own plan
	return gcSettings{limit: float64(samples[0].Value.Uint64()), growth: 1 + float64(percent)/100}
}

// memoryProblems warns if a heap of some bytes does not fit. The garbage collector would then run
// all the time, or the system would kill the process.
func memoryProblems(heap float64, gc gcSettings, system memoryLimit) []Problem {
	p := Problem{Kind: problemMemoryOvercommitted, Remedy: "reduce the group sizes, or provide more memory"}
	lowest := system
	if gc.limit <= system.bytes {
		lowest = memoryLimit{gc.limit, "GOMEMLIMIT"}
	}
	const text = "the cache groups may use more memory than %s allows: %s%s, with a limit of %s"
	switch {
	case heap > lowest.bytes:
		p.Message = fmt.Sprintf(text, lowest.setBy, inBinaryUnits(heap), "", inBinaryUnits(lowest.bytes))
	case lowest == system && heap*gc.growth > system.bytes:
		p.Message = fmt.Sprintf(text, system.setBy, inBinaryUnits(heap*gc.growth), " including garbage", inBinaryUnits(system.bytes))
		p.Remedy = "set GOMEMLIMIT a tenth below that limit, or " + p.Remedy
	default:
		return nil
	}
	return []Problem{p}
}

func inBinaryUnits(bytes float64) string {
	if bytes < 10<<30 {
		return fmt.Sprintf("%.0f MiB", bytes/(1<<20))
	}
	return fmt.Sprintf("%.0f GiB", bytes/(1<<30))
}
