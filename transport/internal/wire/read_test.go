package wire_test

import (
	"io"
	"testing"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// waitingBody yields zeros, and notes the first buffer that it is given.
type waitingBody struct{ firstBytes int }

func (w *waitingBody) Read(b []byte) (int, error) {
	if w.firstBytes == 0 {
		w.firstBytes = cap(b)
	}
	return len(b), nil
}

func TestLargeBodyBeginsWithASmallBuffer(t *testing.T) {
	const length = 3 << 20
	var from waitingBody
	body, err := wire.ReadBody(io.LimitReader(&from, length), length, length)
	if err != nil || len(body) != length || from.firstBytes > 64<<10 {
		t.Errorf("read %d bytes, beginning with a buffer of %d: %v", len(body), from.firstBytes, err)
	}
}
