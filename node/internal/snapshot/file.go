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
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// A file has these parts. Fixed numbers are little-endian.
//
//	magic    "p2pcache snapshot\n", and the format's version in 4 bytes
//	blocks   each with its length and its CRC-32C in 4 bytes, and then entries
//	index    one more block, with the message Index
//	footer   the offset of the index in 8 bytes
//
// An entry is three unsigned varints, its lifetime, its key and its value. The numbers are the
// lengths of these two, and the version. In format 2, the lifetime is an expiry.Life. In format 1,
// it is two more varints: lru.Entry.Mark, and the time until the value is stale in ns, or 0. Values
// of format 1 get the group's present stale times, and match any origin. The directory testdata has
// a file of each format.
const (
	magic         = "p2pcache snapshot\n"
	formatVersion = 2

	firstBlock  = int64(len(magic) + 4)
	headBytes   = 8
	footerBytes = 8

	// blockBytes is the length from which on a block is complete. It fits into a processor's cache.
	blockBytes = 256 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// entry is what a file has of a key. Its lifetime is as of Index.Saved.
type entry struct {
	value   []byte
	version uint64
	life    expiry.Life
}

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
func (w *writer) add(key string, e *entry) bool {
	for _, n := range [...]uint64{uint64(len(key)), uint64(len(e.value)), e.version} {
		w.block = binary.AppendUvarint(w.block, n)
	}
	w.block = append(e.life.Append(w.block), key...)
	if len(w.block)+len(e.value) < blockBytes {
		w.block = append(w.block, e.value...)
		return false
	}
	w.endBlock(e.value) // so that a large value is not copied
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

var errCorrupt = errors.New("the snapshot file is corrupt or truncated")

// reader reads a file of any format. Its methods may be called concurrently.
type reader struct {
	file   io.ReaderAt
	format uint32
	index  *pb.Index // its sections lie within the file
}

func newReader(file io.ReaderAt, size int64) (*reader, error) {
	var start [firstBlock]byte
	var footer [footerBytes]byte
	if err := readAt(file, start[:], 0); err != nil {
		return nil, err
	}
	if size < firstBlock+footerBytes || string(start[:len(magic)]) != magic {
		return nil, errCorrupt
	}
	format := binary.LittleEndian.Uint32(start[len(magic):])
	if format < 1 || format > formatVersion {
		return nil, fmt.Errorf("unsupported snapshot format version %d: this release supports 1 to %d", format, formatVersion)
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
	return &reader{file, format, index}, err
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

// entries calls each with the entries of a section until that returns false. The key and the value
// are valid only during the call.
func (r *reader) entries(s *pb.Section, each func(key []byte, e *entry) bool) (err error) {
	var block, key []byte
	var e entry
	for at := s.Begin; at < s.End; at += headBytes + int64(len(block)) {
		if block, err = readBlock(r.file, block, at, s.End); err != nil {
			return err
		}
		for rest := block; len(rest) > 0; {
			var ok bool
			if key, rest, ok = r.cutEntry(rest, &e); !ok {
				return errCorrupt
			}
			if !each(key, &e) {
				return nil
			}
		}
	}
	return nil
}

func (r *reader) cutEntry(b []byte, e *entry) (key, rest []byte, ok bool) {
	var keyBytes, valueBytes uint64
	switch b, ok = cutNumbers(b, &keyBytes, &valueBytes, &e.version); {
	case !ok:
	case r.format == 1:
		e.life, b, ok = cutFirstLife(b, e.version)
	default:
		e.life, b, ok = expiry.CutLife(b)
	}
	if !ok || keyBytes > uint64(len(b)) || valueBytes > uint64(len(b))-keyBytes {
		return nil, nil, false
	}
	e.value = b[keyBytes:][:valueBytes]
	return b[:keyBytes], b[keyBytes+valueBytes:], true
}

// cutFirstLife reads a lifetime of format 1. That lacks the stale times of the group.
func cutFirstLife(b []byte, version uint64) (l expiry.Life, rest []byte, ok bool) {
	var ttl uint64
	e := lru.Entry{Version: version}
	rest, ok = cutNumbers(b, &e.Mark, &ttl)
	if ttl != 0 {
		l = expiry.Life{Expires: true, Fresh: time.Duration(min(ttl, expiry.MaxLife)), Mark: expiry.MarkOf(&e)}
	}
	l.Flags, l.Touched = keystate.FlagsOf(&e)
	return l, rest, ok
}

func cutNumbers(b []byte, numbers ...*uint64) (rest []byte, ok bool) {
	for _, n := range numbers {
		var length int
		if *n, length = binary.Uvarint(b); length <= 0 {
			return nil, false
		}
		b = b[length:]
	}
	return b, true
}
