package wire

import (
	"fmt"
	"time"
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

	// Expires is the reading of the receiver's clock after which it must refuse an Order. The
	// sender computes it from Response.Clock.
	Expires uint64

	// Repeated says that an Order with this ID may have been sent before.
	Repeated bool
}

// The fields of the message Update.
const (
	changeOp       = 1<<3 | varint
	changeID       = 2<<3 | fixed64
	changeFlags    = 3<<3 | varint
	changeTTL      = 4<<3 | varint
	changeCAS      = 5<<3 | fixed64
	changeDelta    = 6<<3 | varint
	changeCreate   = 7<<3 | varint
	changeInitial  = 8<<3 | varint
	changeData     = 9<<3 | delimited
	changeExpires  = 10<<3 | fixed64
	changeRepeated = 11<<3 | varint
)

// MaxChangeHead is the most that the message Update takes besides its data, in bytes.
const MaxChangeHead = 128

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
	b = appendNumber(b, changeOp, uint64(c.Op))
	b = appendFixed(b, changeID, c.ID)
	b = appendNumber(b, changeFlags, uint64(c.Flags))
	b = appendNumber(b, changeTTL, uint64(max(0, CeilMillis(c.TTL))))
	b = appendFixed(b, changeCAS, c.CAS)
	b = appendNumber(b, changeDelta, c.Delta)
	b = appendBool(b, changeCreate, c.Create)
	b = appendNumber(b, changeInitial, c.Initial)
	b = appendFixed(b, changeExpires, c.Expires)
	b = appendBool(b, changeRepeated, c.Repeated)
	return appendBytesHead(b, changeData, len(c.Data))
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
		var f field
		rest, ok := f.cut(b)
		if !ok {
			return fmt.Errorf("the update: %w", errMalformed)
		}
		c.set(&f)
		b = rest
	}
	return nil
}

func (c *Change) set(f *field) {
	switch f.tag {
	case changeOp:
		c.Op = uint8(min(f.number, 255))
	case changeID:
		c.ID = f.number
	case changeFlags:
		c.Flags = uint32(f.number)
	case changeTTL:
		c.TTL = millisDuration(f.number)
	case changeCAS:
		c.CAS = f.number
	case changeDelta:
		c.Delta = f.number
	case changeCreate:
		c.Create = f.number != 0
	case changeInitial:
		c.Initial = f.number
	case changeData:
		c.Data = f.bytes
	case changeExpires:
		c.Expires = f.number
	case changeRepeated:
		c.Repeated = f.number != 0
	}
}
