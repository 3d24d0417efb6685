package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/p2pcache/p2pcache/internal/protofield"
)

const (
	// MaxKeys is the largest number of keys in a GetMany.
	MaxKeys = 1024

	// MaxKeysBytes limits the message Keys, in bytes.
	MaxKeysBytes = 4 << 20

	// MaxManyBytes limits the values in the reply to a GetMany, in bytes and all together. The
	// first value is always sent, even if it is longer.
	MaxManyBytes = 16 << 20

	// LongValue is the length from which on a value is not copied into the message Replies. A
	// lower one is a little faster with plain TCP, but with TLS each part takes a system call.
	LongValue = 16 << 10

	// itemBytes is the most that an item of a reply takes besides its value, in bytes.
	itemBytes = maxFailure + MaxLife + 128

	// usualItemBytes is enough for most items.
	usualItemBytes = 48
)

// listItem is the only field of the messages Keys and Replies.
const listItem = 1<<3 | protofield.Delimited

var errTooManyKeys = fmt.Errorf("too many keys in one request: the limit is %d", MaxKeys)

// keysLength returns the length of the message Keys for keys.
func keysLength(keys []string) int {
	length := 0
	for _, key := range keys {
		length += protowire.SizeVarint(uint64(listItem)) + protowire.SizeBytes(len(key))
	}
	return length
}

// appendKeys appends a message Keys.
func appendKeys(b []byte, keys []string) []byte {
	for _, key := range keys {
		b = append(protofield.AppendVarint(b, listItem, uint64(len(key))), key...)
	}
	return b
}

// ParseKeys parses a message Keys.
func ParseKeys(b []byte) ([]string, error) { return AppendParsedKeys(nil, b, string(b), MaxKeys) }

// AppendParsedKeys parses the message Keys b, and appends its keys to keys. It fails if there would
// be more than most. The new keys are parts of all, which must be b as a string.
func AppendParsedKeys(keys []string, b []byte, all string, most int) ([]string, error) {
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		switch {
		case !ok:
			return nil, fmt.Errorf("invalid list of keys: %w", protofield.ErrMalformed)
		case f.Tag == listItem && len(keys) == most:
			return nil, errTooManyKeys
		case f.Tag == listItem:
			end := len(all) - len(rest)
			keys = append(keys, all[end-len(f.Bytes):end])
		}
		b = rest
	}
	if len(keys) == 0 {
		return nil, errors.New("the request has no keys")
	}
	return keys, nil
}

// AppendReplies appends a message Replies.
func AppendReplies(b []byte, items []Response, peer bool) []byte {
	length := 0
	for i := range items {
		length += len(items[i].Value) + usualItemBytes
	}
	b = slices.Grow(b, length)
	for i := range items {
		b = append(appendItemHead(b, &items[i], peer), items[i].Value...)
	}
	return b
}

// appendItemHead appends everything before the value of an item of Replies.
func appendItemHead(b []byte, item *Response, peer bool) []byte {
	b = append(b, byte(listItem), 0)
	start := len(b)
	b = protofield.AppendBytesHead(appendReplyHead(b, item, peer), replyValue, len(item.Value))
	length := uint64(len(b) - start + len(item.Value))
	if length < 0x80 {
		b[start-1] = byte(length)
		return b
	}
	var longer [binary.MaxVarintLen64]byte // the length takes more than the byte that was left for it
	b = slices.Insert(b, start, longer[:protowire.SizeVarint(length)-1]...)
	protowire.AppendVarint(b[:start-1], length)
	return b
}

// PartsOfReplies returns the message Replies in parts, and its total length. Long values are not
// copied. Finding the memory for all of them would keep a processor from others for too long. held
// is the length of those that the store holds.
func PartsOfReplies(items []Response, peer bool) (parts net.Buffers, length, held int) {
	copied := len(items) * usualItemBytes
	for i := range items {
		if n := len(items[i].Value); n < LongValue {
			copied += n
		}
	}
	b := make([]byte, 0, copied)
	for i := range items {
		b = appendItemHead(b, &items[i], peer)
		if len(items[i].Value) < LongValue {
			b = append(b, items[i].Value...)
			continue
		}
		if parts, b = append(parts, b, items[i].Value), b[len(b):]; items[i].Hit {
			held += len(items[i].Value)
		}
	}
	parts = append(parts, b)
	for _, part := range parts {
		length += len(part)
	}
	return parts, length, held
}

// ParseItems turns the Value of resp, which is the message Replies, into what a GetMany asks for.
func ParseItems(r *Request, resp *Response) (err error) {
	if r.EncodedItems {
		return checkItemCount(resp.Value, len(r.Keys))
	}
	resp.Items, err = ParseReplies(resp.Value, len(r.Keys), r.Items)
	resp.Value = nil
	return err
}

// ParseReplies parses a message Replies with want items. It reuses the memory of items if that is
// large enough. The values are parts of b.
func ParseReplies(b []byte, want int, items []Response) ([]Response, error) {
	if err := checkItemCount(b, want); err != nil {
		return nil, err
	}
	items = slices.Grow(items[:0], want)[:want]
	encoded := Response{Value: b}
	for i := range items {
		if err := encoded.NextItem(&items[i]); err != nil {
			return nil, err
		}
	}
	return items, nil
}

// NextItem decodes the next item of the reply to a GetMany with EncodedItems, and removes it from
// r.Value. There is one for each key. After the last one, it returns io.EOF. Any other error means
// that the item is malformed. The item's value shares the memory of the reply.
func (r *Response) NextItem(item *Response) error {
	for len(r.Value) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(r.Value)
		if !ok {
			return protofield.ErrMalformed
		}
		if r.Value = rest; f.Tag == listItem {
			return item.parse(f.Bytes)
		}
	}
	return io.EOF
}

// checkItemCount fails unless a message Replies has want items. If one were missing, the others
// would be taken for the values of wrong keys.
func checkItemCount(b []byte, want int) error {
	count := 0
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return protofield.ErrMalformed
		}
		if b = rest; f.Tag == listItem {
			count++
		}
	}
	if count != want {
		return fmt.Errorf("invalid response: expected one item for each of %d keys", want)
	}
	return nil
}

// OmitExcess replaces items by Omitted once their values exceed MaxManyBytes. The client may ask
// for those keys one by one.
func OmitExcess(items []Response) []Response {
	total := 0
	for i := range items {
		total += len(items[i].Value)
		if total > MaxManyBytes && i > 0 {
			total -= len(items[i].Value)
			items[i] = Response{Code: Omitted, Text: "the response would exceed its size limit; get this key separately"}
		}
	}
	return items
}

// MaxReplies returns the longest message Replies that a Client accepts for r, in bytes.
func MaxReplies(r Request) int { return ReplyLimit(r) + len(r.Keys)*itemBytes }

// ValuesLength returns the length of all values together, in bytes.
func ValuesLength(items []Response) int {
	sum := 0
	for i := range items {
		sum += len(items[i].Value)
	}
	return sum
}
