package wire

import (
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/internal/protofield"
)

// Change is what an Update or an Order does. Package node explains the fields.
type Change struct {
	Op      uint8         // a number of the protocol; 0: read the value, and load it if it is missing
	ID      uint64        // chosen at random; a request that is repeated has the same
	Flags   uint32        // of the new value
	TTL     time.Duration // of the new value; 0: the group's
	CAS     uint64        // if not 0: the version that the old value must have
	Delta   uint64        // added to a number, or subtracted
	Create  bool          // a missing number becomes Initial
	Initial uint64
	Data    []byte

	// Expires is the reading of the receiver's clock after which it must refuse an Order or a
	// member's Set. The sender computes it from Response.Clock.
	Expires uint64

	// Repeated says that an Order with this ID may have been sent before.
	Repeated bool
}

// expiresOfSet returns the only field of a Change that a member's Set carries, or 0.
func expiresOfSet(r *Request) uint64 {
	if r.Op != Set || r.Change == nil {
		return 0
	}
	return r.Change.Expires
}

// changeOfSet is the inverse of expiresOfSet.
func changeOfSet(expires uint64) *Change {
	if expires == 0 {
		return nil
	}
	return &Change{Expires: expires}
}

// The fields of the message Update.
const (
	changeOp       = 1<<3 | protofield.Varint
	changeID       = 2<<3 | protofield.Fixed64
	changeFlags    = 3<<3 | protofield.Varint
	changeTTL      = 4<<3 | protofield.Varint
	changeCAS      = 5<<3 | protofield.Fixed64
	changeDelta    = 6<<3 | protofield.Varint
	changeCreate   = 7<<3 | protofield.Varint
	changeInitial  = 8<<3 | protofield.Varint
	changeData     = 9<<3 | protofield.Delimited
	changeExpires  = 10<<3 | protofield.Fixed64
	changeRepeated = 11<<3 | protofield.Varint
)

// MaxChangeHead is the most that the message Update takes besides its data, in bytes.
const MaxChangeHead = 128

// maxBatchData is how much data an Order may have in any group, in bytes. It may be a batch of many
// entries, each of which its receiver checks.
const maxBatchData = 256 << 10

// ChangeLimit returns the longest body of an Update or an Order in a group with a limit for values.
func ChangeLimit(op Op, maxValueBytes int) int {
	if op == Order {
		return max(maxValueBytes, maxBatchData) + MaxChangeHead
	}
	return maxValueBytes + MaxChangeHead
}

// length returns the length of the message Update. A nil Change has an empty message, which is a
// read.
func (c *Change) length() int {
	if c == nil {
		return 0
	}
	var few [MaxChangeHead]byte
	return len(c.appendHead(few[:0])) + len(c.Data)
}

// append appends the message Update.
func (c *Change) append(b []byte) []byte {
	if c == nil {
		return b
	}
	return append(c.appendHead(b), c.Data...)
}

// appendHead appends everything before the data, which come last.
func (c *Change) appendHead(b []byte) []byte {
	b = protofield.AppendNumber(b, changeOp, uint64(c.Op))
	b = protofield.AppendFixed(b, changeID, c.ID)
	b = protofield.AppendNumber(b, changeFlags, uint64(c.Flags))
	b = protofield.AppendNumber(b, changeTTL, uint64(max(0, CeilMillis(c.TTL))))
	b = protofield.AppendFixed(b, changeCAS, c.CAS)
	b = protofield.AppendNumber(b, changeDelta, c.Delta)
	b = protofield.AppendBool(b, changeCreate, c.Create)
	b = protofield.AppendNumber(b, changeInitial, c.Initial)
	b = protofield.AppendFixed(b, changeExpires, c.Expires)
	b = protofield.AppendBool(b, changeRepeated, c.Repeated)
	return protofield.AppendBytesHead(b, changeData, len(c.Data))
}

// ParseChange parses a message Update. The Data are part of b.
func ParseChange(b []byte) (*Change, error) {
	c := &Change{}
	if err := c.Parse(b); err != nil {
		return nil, err
	}
	return c, nil
}

// Parse is ParseChange for a caller that has memory for the Change, which must be zero.
func (c *Change) Parse(b []byte) error {
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return fmt.Errorf("invalid update request: %w", protofield.ErrMalformed)
		}
		c.set(&f)
		b = rest
	}
	return nil
}

func (c *Change) set(f *protofield.Field) {
	switch f.Tag {
	case changeOp:
		c.Op = uint8(min(f.Number, 255))
	case changeID:
		c.ID = f.Number
	case changeFlags:
		c.Flags = uint32(f.Number)
	case changeTTL:
		c.TTL = millisDuration(f.Number)
	case changeCAS:
		c.CAS = f.Number
	case changeDelta:
		c.Delta = f.Number
	case changeCreate:
		c.Create = f.Number != 0
	case changeInitial:
		c.Initial = f.Number
	case changeData:
		c.Data = f.Bytes
	case changeExpires:
		c.Expires = f.Number
	case changeRepeated:
		c.Repeated = f.Number != 0
	}
}
