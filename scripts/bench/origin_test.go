package bench

import (
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

// pattern is the content of an object: the same random bytes again and again.
type pattern []byte

// patternBytes is a prime, so that a chunk at a wrong offset has other bytes.
const patternBytes = 1_000_003

func newPattern(version byte) pattern {
	p := make(pattern, patternBytes)
	_, _ = rand.NewChaCha8([32]byte{version}).Read(p) // it never fails
	return p
}

func (p pattern) ReadAt(b []byte, offset int64) (n int, _ error) {
	for n < len(b) {
		n += copy(b[n:], p[(offset+int64(n))%patternBytes:])
	}
	return n, nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns the CRC-32C of the first bytes.
func (p pattern) checksum(length int64) (sum uint32) {
	for ; length > 0; length -= patternBytes {
		sum = crc32.Update(sum, castagnoli, p[:min(length, patternBytes)])
	}
	return sum
}

// objectOrigin is an HTTP service that has an object of one size at each path. It stores none.
type objectOrigin struct {
	url      string
	size     int64
	versions [2]pattern
	version  atomic.Int32 // the index of the current one
	sent     atomic.Int64 // bytes of bodies
}

func startObjectOrigin(t testing.TB, size int64) *objectOrigin {
	o := &objectOrigin{size: size, versions: [2]pattern{newPattern(0), newPattern(1)}}
	server := httptest.NewServer(o)
	t.Cleanup(server.Close)
	o.url = server.URL
	return o
}

func (o *objectOrigin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	version := o.version.Load()
	w.Header().Set("Etag", fmt.Sprintf(`"%d"`, version))
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(countingWriter{w, &o.sent}, r, "", time.Time{}, io.NewSectionReader(o.versions[version], 0, o.size))
}

// countingWriter counts bytes before it writes them. So the count has all that a client has got.
type countingWriter struct {
	http.ResponseWriter
	count *atomic.Int64
}

func (w countingWriter) Write(b []byte) (int, error) {
	w.count.Add(int64(len(b)))
	return w.ResponseWriter.Write(b)
}
