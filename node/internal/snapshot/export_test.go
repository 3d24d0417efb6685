package snapshot

import (
	"bytes"
	"encoding/binary"
)

// ReadAll calls each with all entries of a file, and the names of their groups.
func ReadAll(file []byte, each func(group, key string, value []byte)) error {
	r, err := newReader(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return err
	}
	for _, section := range r.index.Sections {
		if err == nil {
			err = r.entries(section, func(key []byte, e *entry) bool {
				each(string(section.Group), string(key), e.value)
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
