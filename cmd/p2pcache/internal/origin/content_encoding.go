package origin

import (
	"compress/flate"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/node"
)

// encodings are the registered content encodings, all of which change the bytes of a value.
var encodings = []string{
	"aes128gcm", "br", "compress", "dcb", "dcz", "deflate", "exi", "gzip", "pack200-gzip", "x-compress", "x-gzip", "zstd",
}

// decodedBody returns the body of a reply without an encoding that was not asked for, or an error
// if it cannot decode that. accepted is the Accept-Encoding that the operator has set. net/http
// adds its own if there is none, and removes the encoding before it gets here.
func decodedBody(reply *http.Response, accepted string) (io.Reader, error) {
	applied := encodingsOf(reply.Header)
	applied = slices.DeleteFunc(applied, func(name string) bool { return strings.Contains(accepted, name) })
	switch {
	case len(applied) == 0, reply.ContentLength == 0:
		return reply.Body, nil
	case len(applied) > 1 || !strings.HasSuffix(applied[0], "gzip") || applied[0] == "pack200-gzip":
		return nil, fmt.Errorf("response has the unsupported Content-Encoding %s", strings.Join(applied, ", "))
	}
	reply.ContentLength = -1 // it was that of the encoded value
	unzipped, err := gzip.NewReader(reply.Body)
	if errors.Is(err, io.EOF) {
		return http.NoBody, nil
	}
	return unzipped, bodyError(err)
}

// bodyError returns the error of reading a body. It marks it as one of the connection, unless it is
// about the data, which would be the same the next time.
func bodyError(err error) error {
	_, corrupt := errors.AsType[flate.CorruptInputError](err)
	if err == nil || corrupt || errors.Is(err, gzip.ErrHeader) || errors.Is(err, gzip.ErrChecksum) || errors.Is(err, node.ErrTooLarge) {
		return err
	}
	return transportError{err}
}

// encodingsOf returns the encodings that a header names. Servers also send names that are none,
// such as utf-8. It ignores these, as browsers do.
func encodingsOf(h http.Header) (names []string) {
	for name := range strings.SplitSeq(strings.Join(h.Values("Content-Encoding"), ","), ",") {
		if name = strings.ToLower(strings.TrimSpace(name)); slices.Contains(encodings, name) {
			names = append(names, name)
		}
	}
	return names
}
