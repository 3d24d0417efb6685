package descriptors_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/descriptors"
)

func TestHalfOfDescriptorsAreReservedForNode(t *testing.T) {
	for files := 64; files < 1<<20; files += files / 3 {
		origin, operators, memcached := descriptors.OriginOf(files), descriptors.OperatorsOf(files), descriptors.MemcachedOf(files)
		if origin+operators+memcached > files/2-16 || operators < 4 || memcached < 4 || origin == 0 && files < 4096 {
			t.Errorf("of %d files, an origin may have %d, operators %d and memcached's clients %d", files, origin, operators, memcached)
		}
	}
}
