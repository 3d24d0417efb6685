package plainhttp_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/p2pcache/p2pcache/transport/internal/plainhttp"
)

const putLine = "PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\n"

// puts have bodies with empty lines, which must stay.
var puts = []string{
	putLine + "Content-Length: 6\r\n\r\n\r\na\n\r\n",
	putLine + "Pragma: none\r\ncontent-length:4\r\n\r\n\r\n\r\n",
	putLine + "Transfer-Encoding: chunked\r\n\r\n2;a=b\r\n\r\n\r\nA\r\n0\r\n\r\n0\r\n\r\n\r\n0\r\nSum: 1\r\n\r\n",
}

func TestAnEmptyLineAfterABodyIsIgnored(t *testing.T) {
	for _, put := range puts {
		wantSuccesses(t, put+"\r\n"+put+"\r\n\r\n"+put+"\r\n", 3)
	}
}

type filtered struct {
	plainhttp.BlankLineFilter
	in io.Reader
}

func (f *filtered) Read(b []byte) (int, error) { return f.BlankLineFilter.Read(f.in, b) }

// requestsIn returns the requests that net/http reads, if it skips the empty lines between them.
func requestsIn(r io.Reader) (requests []string) {
	for in := bufio.NewReader(r); ; {
		if first, _ := in.Peek(1); bytes.ContainsAny(first, "\r\n") {
			in.Discard(1)
			continue
		}
		request, err := http.ReadRequest(in)
		if err != nil {
			return requests
		}
		body, err := io.ReadAll(request.Body)
		if err != nil {
			return requests
		}
		requests = append(requests, fmt.Sprint(request.Method, request.RequestURI, request.Header, string(body), request.Trailer))
	}
}

// FuzzBlankLineFilter checks that the filter never changes a request.
func FuzzBlankLineFilter(f *testing.F) {
	for _, text := range append([]string{
		putLine + "Content-Length:\r\n 2\r\n\r\n\r\n",
		putLine + "Content-Length: " + strings.Repeat("0", 60) + "2\r\n\r\n\r\n",
		"PUT / HTTP/1.0\nTransfer-Encoding: chunked\nContent-Length: 7\n\n0\r\n\r\n\r\n",
	}, puts...) {
		f.Add(text + "\r\n" + text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want := requestsIn(strings.NewReader(text))
		for _, in := range []io.Reader{iotest.DataErrReader(strings.NewReader(text)), iotest.OneByteReader(strings.NewReader(text))} {
			kept, _ := io.ReadAll(&filtered{in: in})
			if got := requestsIn(bytes.NewReader(kept)); !slices.Equal(got, want) {
				t.Errorf("%q: got %q, want %q", text, got, want)
			}
		}
	})
}
