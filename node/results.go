package node

import (
	"unsafe"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Inside a node, the bytes of a value never change, so the store, flights and replies share them.
// They are copied where a program gets them as a slice, and where its Loader returns them.

// forCaller returns a value's bytes as a caller may modify them.
func (g *Group) forCaller(data []byte) []byte {
	if g.options.SharesReads {
		return data
	}
	return keystate.Clone(data)
}

// updatedForCaller is forCaller for the result of an update, which may be the caller's own input.
func (g *Group) updatedForCaller(item Item, input []byte) Item {
	if item.Data != nil && unsafe.SliceData(item.Data) != unsafe.SliceData(input) {
		item.Data = g.forCaller(item.Data)
	}
	return item
}

// The small values of a batch are copied into blocks, because an allocation for each would cost
// more than its copy. A value that is retained pins at most maxBlockBytes.
const (
	maxBlockBytes   = 16 << 10
	maxBytesInBlock = maxBlockBytes / 8
)

// batchCopier copies the values of one GetMany.
type batchCopier struct {
	group *Group
	free  []byte // the rest of the current block
}

// forCaller is Group.forCaller. keysLeft counts this value's key and those after it.
func (c *batchCopier) forCaller(data []byte, keysLeft int) []byte {
	if len(data) == 0 || len(data) > maxBytesInBlock || c.group.options.SharesReads {
		return c.group.forCaller(data)
	}
	if len(data) > len(c.free) {
		c.free = make([]byte, len(data)*min(keysLeft, maxBlockBytes/len(data)))
	}
	n := copy(c.free, data)
	copied := c.free[:n:n]
	c.free = c.free[n:]
	return copied
}
