package snapshot

import (
	"bytes"
	"encoding/binary"

	"github.com/p2pcache/p2pcache/lru"
)

// ReadAll calls each with all entries of a file, and the names of their groups.
func ReadAll(file []byte, each func(group, key string, e lru.Entry)) error {
	r := bytes.NewReader(file)
	index, err := readIndex(r, r.Size())
	for _, section := range index.GetSections() {
		if err == nil {
			err = readEntries(r, section, func(key []byte, e *lru.Entry) bool {
				each(string(section.Group), string(key), *e)
				return true
			})
		}
	}
	return err
}

// WithBlocks returns a file with one block of entries and an index, whose checksums are right.
func WithBlocks(entries, index []byte) []byte {
	var file bytes.Buffer
	w := newWriter(&file)
	at := w.endBlock(entries)
	w.endBlock(index)
	return binary.LittleEndian.AppendUint64(file.Bytes(), uint64(at))
}
