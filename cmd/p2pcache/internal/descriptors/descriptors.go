// Package descriptors divides the files that the process may open among their users. The
// connections of the node take half of them.
package descriptors

const (
	// plenty is how many files are enough for everything, so that no limits are needed.
	plenty = 4096

	// reserved is the least number of files for ports, logs, other members and their gossip.
	reserved = 32
)

// Origin returns how many connections or files an origin may have open at a time. 0 means that
// there is no limit.
func Origin() int { return originOf(limit()) }

func originOf(files int) int {
	if files >= plenty {
		return 0
	}
	return max(4, (files-reserved)/4)
}

// MaxOperators is what Operators returns if there are plenty of files.
const MaxOperators = 256

// Operators returns how many connections the operators' address may have open at a time.
func Operators() int { return operatorsOf(limit()) }

func operatorsOf(files int) int { return min(MaxOperators, max(4, files/16)) }

// Memcached returns how many connections memcached's clients may have open at a time.
func Memcached() int { return memcachedOf(limit()) }

func memcachedOf(files int) int { return min(16<<10, max(4, files/16*3-8)) }
