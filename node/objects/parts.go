package objects

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// The key of a part is that of its object, a zero byte, and a suffix without a zero byte:
//
//	KEY \0 ,info                       the Info
//	KEY \0 OFFSET,LENGTH,MARK,VERSION  a chunk; its owner needs nothing else to load it
//	KEY \0 ,confirmed                  the time of the last confirmation for a client
//	KEY \0 ,own,RANDOM                 the Info of one reader, if the object is private
//	\0 ,claim,TICKET                   held by the reader that uses a private Info
//	\0 ,turn                           held by the member that delivers a large object
//
// A client that asks for the key of an Info or a chunk gets that part: see OpenThrough. So no
// suffix may be so short that a binary key has it by chance.
//
// Members and snapshots share these keys and the format of a record.

// maxSuffix is the length of the longest suffix. Escaping triples a version at most.
const maxSuffix = 3*MaxVersionBytes + 128

// infoSuffix follows an object's key in the key of its Info.
const infoSuffix = "\x00,info"

const (
	confirmationSuffix = "\x00,confirmed"
	ownInfoInfix       = "\x00,own,"
	claimPrefix        = "\x00,claim,"
	turnKey            = "\x00,turn"
)

// partsPrefix returns what the keys of all parts of an object begin with.
func partsPrefix(key string) string { return key + "\x00" }

// pathOf returns the object of a part's key, without its query.
func pathOf(key string) string {
	path, _ := SplitQuery(key[:max(strings.LastIndexByte(key, 0), 0)])
	return path
}

func infoKey(key string) string { return key + infoSuffix }

func isInfoKey(key string) bool { return strings.HasSuffix(key, infoSuffix) }

// A mark tells how the chunks of an Info are loaded. All but the empty one are a letter and a
// random text, so that only one Info leads to these chunks.
type mark string

const (
	unversioned mark = "u" // Read loads them, but cannot tell whether they have changed
	notKept     mark = "n" // Read loads them for each reader
	delivered   mark = "d" // Stat has stored them
	fromStat    mark = "s" // Stat has brought this first chunk, and Read loads it if it is lost
)

func (m mark) unique() mark { return m + mark(rand.Text()) }

func (m mark) is(kind mark) bool { return strings.HasPrefix(string(m), string(kind)) }

// chunk identifies a chunk.
type chunk struct {
	offset int64
	length int
	source
}

// source is what all chunks of an Info have in common.
type source struct {
	mark    mark
	version string // empty if they were delivered
}

func (c chunk) key(object string) string {
	return fmt.Sprintf("%s%d,%d,%s,%s", partsPrefix(object), c.offset, c.length, c.mark, url.QueryEscape(c.version))
}

// parseKey is the inverse of infoKey and chunk.key. For an Info, the chunk is zero.
func parseKey(key string) (object string, c chunk, ok bool) {
	if object, ok = strings.CutSuffix(key, infoSuffix); ok {
		return object, c, true
	}
	end := strings.LastIndexByte(key, 0)
	if end < 0 {
		return "", c, false
	}
	fields := strings.Split(key[end+1:], ",")
	if len(fields) != 4 {
		return "", c, false
	}
	// A field that cannot be parsed gives another key.
	c.offset, _ = strconv.ParseInt(fields[0], 10, 64)
	c.length, _ = strconv.Atoi(fields[1])
	c.version, _ = url.QueryUnescape(fields[3])
	c.mark = mark(fields[2])
	return key[:end], c, c.offset >= 0 && c.length > 0 && c.length <= MaxChunkBytes && c.key(key[:end]) == key
}

// record is the value of an Info's key.
type record struct {
	Info
	chunkBytes int64
	life       time.Duration // the TTL with which it was loaded
	mark       mark
	sum        string // of content that was delivered
	head       []byte // the first bytes, which no chunk has
	renewed    bool   // it has replaced an Info that had expired
	firstMark  mark   // replaces mark for the first chunk, unless it is empty
	ticket     string // empty unless the Info is private: see SetPrivate
}

func (r *record) source() source {
	if r.mark.is(delivered) {
		return source{mark: r.mark}
	}
	return source{r.mark, r.Version}
}

// leadsTo reports whether some of the record's chunks have a source.
func (r *record) leadsTo(s source) bool {
	return s == r.source() || r.firstMark != "" && s == source{r.firstMark, r.Version}
}

// chunkAt returns the chunk that has an offset behind the head.
func (r *record) chunkAt(offset int64) chunk {
	start := offset - offset%r.chunkBytes
	end := start + min(r.chunkBytes, r.Size-start)
	if start == 0 && r.firstMark != "" {
		return chunk{0, int(end), source{r.firstMark, r.Version}}
	}
	start = max(start, int64(len(r.head)))
	return chunk{start, int(end - start), r.source()}
}

// hasContentOf reports whether two records are certainly of the same bytes.
func (r *record) hasContentOf(other *record) bool {
	same := r.Size == other.Size && r.Version == other.Version
	if r.sum != "" && other.sum != "" { // a version may be weak, and stay while the bytes change
		return same && r.sum == other.sum
	}
	return same && r.Version != ""
}

// recordFormat is the first byte of a record. Numbers and texts follow in the order of encode. A
// later release may add to the end.
const recordFormat = 1

func (r *record) encode() ([]byte, error) {
	modTime, err := r.ModTime.MarshalBinary()
	b := []byte{recordFormat}
	number := func(n int64) { b = binary.AppendVarint(b, n) }
	text := func(s string) { number(int64(len(s))); b = append(b, s...) }
	number(r.Size)
	number(r.chunkBytes)
	number(int64(r.life))
	for _, s := range []string{r.Version, string(modTime), string(r.mark), r.sum, string(r.head)} {
		text(s)
	}
	for name, values := range r.Header {
		for _, value := range values {
			number(1)
			text(name)
			text(value)
		}
	}
	number(0) // ends the header fields

	// The remaining fields are written only up to the last one that is set.
	hasTicket := r.ticket != ""
	hasFirstMark := r.firstMark != "" || hasTicket
	switch {
	case r.renewed:
		number(1)
	case hasFirstMark:
		number(0)
	}
	if hasFirstMark {
		text(string(r.firstMark))
	}
	if hasTicket {
		text(r.ticket)
	}
	return b, err
}

var errNoRecord = errors.New("invalid object metadata; check that all members configure this group to cache objects (large files in chunks)")

func decodeRecord(data []byte) (*record, error) {
	if len(data) == 0 || data[0] != recordFormat {
		return nil, errNoRecord
	}
	d, r := decoder{rest: data[1:]}, &record{}
	r.Size, r.chunkBytes, r.life, r.Version = d.number(), d.number(), time.Duration(d.number()), string(d.text())
	err := r.ModTime.UnmarshalBinary(d.text())
	r.mark, r.sum, r.head = mark(d.text()), string(d.text()), d.text()
	for d.number() != 0 {
		if r.Header == nil {
			r.Header = http.Header{}
		}
		name := string(d.text())
		r.Header[name] = append(r.Header[name], string(d.text()))
	}
	r.renewed = len(d.rest) > 0 && d.number() == 1
	firstMark := mark(d.optionalText())
	if len(r.head) == 0 {
		r.firstMark = firstMark
	}
	r.ticket = string(d.optionalText())
	if err != nil || d.failed || r.Size < int64(len(r.head)) || r.chunkBytes <= 0 || r.chunkBytes > MaxChunkBytes {
		return nil, errNoRecord
	}
	return r, nil
}

// decoder reads the fields of a record. After a failure, all further ones are zero.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) number() int64 {
	n, length := binary.Varint(d.rest)
	if d.failed = d.failed || length <= 0; d.failed {
		return 0
	}
	d.rest = d.rest[length:]
	return n
}

func (d *decoder) text() (b []byte) {
	n := d.number()
	if d.failed = d.failed || n < 0 || n > int64(len(d.rest)); !d.failed {
		b, d.rest = d.rest[:n], d.rest[n:]
	}
	return b
}

// optionalText is text for a field before which a record may end.
func (d *decoder) optionalText() []byte {
	if len(d.rest) == 0 {
		return nil
	}
	return d.text()
}
