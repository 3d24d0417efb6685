package origin_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

func TestOnlyUnrequestedGzipIsDecoded(t *testing.T) {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	io.WriteString(w, "value")
	w.Close()
	zipped := b.String()
	for _, c := range []struct{ encoding, accepted, body, want string }{
		{"gzip", "identity", zipped, "value"},
		{"X-GZIP", "", zipped, "value"},
		{"gzip", "identity", "", ""},
		{"gzip", "gzip, br", zipped, zipped}, // the operator wants it as it is
		{"utf-8", "", "value", "value"},      // no encoding
		{"br", "", "value", "error: response has the unsupported Content-Encoding br"},
		{"gzip, br", "", "value", "error: response has the unsupported Content-Encoding gzip, br"},
		{"gzip", "identity", "value is no gzip", "error: gzip: invalid header"},
	} {
		s := service(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", c.encoding)
			io.WriteString(w, c.body)
		})
		config := origin.Config{Spec: s.URL + "/{key}", Headers: map[string]string{}}
		if c.accepted != "" {
			config.Headers["Accept-Encoding"] = c.accepted
		}
		v, err := configured(t, config)(t.Context(), "k")
		got := v.String()
		if err != nil {
			got = "error: " + err.Error()
		}
		if got != c.want || errors.Is(err, node.ErrNotFound) {
			t.Errorf("%s, accepted %q: got %q, want %q", c.encoding, c.accepted, got, c.want)
		}
	}
}

// The same service would send the same data again.
func TestCorruptValueIsNotRetried(t *testing.T) {
	var whole bytes.Buffer
	w := gzip.NewWriter(&whole)
	fmt.Fprint(w, "value")
	w.Close()
	damaged := whole.Bytes()
	damaged[len(damaged)-8] ^= 1                  // in the checksum
	for _, accepted := range []string{"", "br"} { // decoded by net/http, and by the origin
		var asked atomic.Int64
		s := service(t, func(w http.ResponseWriter, _ *http.Request) {
			asked.Add(1)
			w.Header().Set("Content-Encoding", "gzip")
			w.Write(damaged)
		})
		c := origin.Config{Spec: s.URL + "/{key}"}
		if accepted != "" {
			c.Headers = map[string]string{"Accept-Encoding": accepted}
		}
		if v, err := configured(t, c)(t.Context(), "k"); err == nil || asked.Load() != 1 {
			t.Errorf("with Accept-Encoding %q: %q, %v after %d requests; want an error after one", accepted, v, err, asked.Load())
		}
	}
}
