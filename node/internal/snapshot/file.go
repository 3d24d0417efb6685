package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// A file has these parts. Fixed numbers are little-endian.
//
//	magic    "p2pcache snapshot\n", and the format's version in 4 bytes
//	blocks   each with its length and its CRC-32C in 4 bytes, and then entries
//	index    one more block, with the message Index
//	footer   the offset of the index in 8 bytes
//
// An entry is five unsigned varints, and then the key and the value. The numbers are the lengths of
// these two, the version, the mark, and the TTL in ns or 0.
const (
	magic         = "p2pcache snapshot\n"
	formatVersion = 1

	firstBlock  = int64(len(magic) + 4)
	headBytes   = 8
	footerBytes = 8

	// blockBytes is the length from which on a block is complete. It fits into a processor's cache.
	blockBytes = 256 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// writer writes a file. After an error, it writes nothing more.
type writer struct {
	to     io.Writer
	offset int64  // of block
	block  []byte // with room for its head
	err    error
}

func newWriter(to io.Writer) *writer {
	w := &writer{to: to, block: make([]byte, headBytes, 2*blockBytes)}
	w.write(binary.LittleEndian.AppendUint32([]byte(magic), formatVersion))
	return w
}

func (w *writer) write(b []byte) {
	if w.err == nil {
		_, w.err = w.to.Write(b)
	}
	w.offset += int64(len(b))
}

// add adds an entry, and reports whether that has completed a block.
func (w *writer) add(key string, e *lru.Entry) bool {
	for _, n := range [...]uint64{uint64(len(key)), uint64(len(e.Value)), e.Version, e.Mark, uint64(e.TTL)} {
		w.block = binary.AppendUvarint(w.block, n)
	}
	if w.block = append(w.block, key...); len(w.block)+len(e.Value) < blockBytes {
		w.block = append(w.block, e.Value...)
		return false
	}
	w.endBlock(e.Value) // so that a large value is not copied
	return true
}

// endBlock writes the block with some more bytes, unless it is empty. It returns the next offset.
func (w *writer) endBlock(rest []byte) int64 {
	if length := len(w.block) - headBytes + len(rest); length > 0 {
		binary.LittleEndian.PutUint32(w.block, uint32(length))
		binary.LittleEndian.PutUint32(w.block[4:], crc32.Update(crc32.Checksum(w.block[headBytes:], castagnoli), castagnoli, rest))
		w.write(w.block)
		w.write(rest)
	}
	w.block = w.block[:headBytes]
	return w.offset
}

// end writes the index and the footer.
func (w *writer) end(index *pb.Index) error {
	at := w.endBlock(nil)
	message, _ := proto.Marshal(index) // cannot fail: it has no strings
	w.endBlock(message)
	w.write(binary.LittleEndian.AppendUint64(nil, uint64(at)))
	return w.err
}

var errCorrupt = errors.New("the file is corrupt or cut short")

// readIndex returns the index of a file. Its sections lie within the file.
func readIndex(file io.ReaderAt, size int64) (*pb.Index, error) {
	var start [firstBlock]byte
	var footer [footerBytes]byte
	if size < firstBlock+footerBytes || readAt(file, start[:], 0) != nil || string(start[:len(magic)]) != magic {
		return nil, errCorrupt
	}
	if version := binary.LittleEndian.Uint32(start[len(magic):]); version != formatVersion {
		return nil, fmt.Errorf("the file has the format version %d, and this release reads %d", version, formatVersion)
	}
	if err := readAt(file, footer[:], size-footerBytes); err != nil {
		return nil, err
	}
	at, index := int64(binary.LittleEndian.Uint64(footer[:])), new(pb.Index)
	if at < firstBlock {
		return nil, errCorrupt
	}
	message, err := readBlock(file, nil, at, size-footerBytes)
	isOutside := func(s *pb.Section) bool {
		return s.Begin < firstBlock || s.End < s.Begin || s.End > at || s.Entries < 0 || s.Entries > s.End-s.Begin
	}
	if err == nil && (proto.Unmarshal(message, index) != nil || len(index.Processes) == 0 || slices.ContainsFunc(index.Sections, isOutside)) {
		err = errCorrupt
	}
	return index, err
}

func readAt(file io.ReaderAt, b []byte, offset int64) error {
	if _, err := file.ReadAt(b, offset); !errors.Is(err, io.EOF) {
		return err
	}
	return errCorrupt
}

// readBlock reads the block at an offset, which must end before another one. It may reuse buffer.
func readBlock(file io.ReaderAt, buffer []byte, offset, end int64) ([]byte, error) {
	var head [headBytes]byte
	if err := readAt(file, head[:], offset); err != nil {
		return nil, err
	}
	length := int64(binary.LittleEndian.Uint32(head[:]))
	if length > end-offset-headBytes {
		return nil, errCorrupt
	}
	block := slices.Grow(buffer[:0], int(length))[:length]
	err := readAt(file, block, offset+headBytes)
	if err == nil && crc32.Checksum(block, castagnoli) != binary.LittleEndian.Uint32(head[4:]) {
		err = errCorrupt
	}
	return block, err
}

// readEntries calls each with the entries of a section until that returns false. The key and the
// value are valid only during the call.
func readEntries(file io.ReaderAt, s *pb.Section, each func(key []byte, e *lru.Entry) bool) (err error) {
	var block, key []byte
	var e lru.Entry
	for at := s.Begin; at < s.End; at += headBytes + int64(len(block)) {
		if block, err = readBlock(file, block, at, s.End); err != nil {
			return err
		}
		for rest := block; len(rest) > 0; {
			var ok bool
			if key, rest, ok = cutEntry(rest, &e); !ok {
				return errCorrupt
			}
			if !each(key, &e) {
				return nil
			}
		}
	}
	return nil
}

func cutEntry(b []byte, e *lru.Entry) (key, rest []byte, ok bool) {
	var numbers [5]uint64
	for i := range numbers {
		var length int
		if numbers[i], length = binary.Uvarint(b); length <= 0 {
			return nil, nil, false
		}
		b = b[length:]
	}
	keyBytes, valueBytes := numbers[0], numbers[1]
	if keyBytes > uint64(len(b)) || valueBytes > uint64(len(b))-keyBytes {
		return nil, nil, false
	}
	*e = lru.Entry{Value: b[keyBytes:][:valueBytes], Version: numbers[2], Mark: numbers[3], TTL: time.Duration(numbers[4]), Kind: lru.Owned}
	return b[:keyBytes], b[keyBytes+valueBytes:], e.TTL >= 0
}
