package origin

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"github.com/p2pcache/p2pcache/node"
)

// maxPiece is how many bytes of a value of unknown length are allocated at a time.
const maxPiece = 1 << 20

// readBounded reads r to its end. size is the announced length, or negative if there is none. If
// there are more than limit bytes, it returns node.ErrTooLarge. It waits for memory before it
// allocates any: see node.Reserve. ctx is that of the load.
func readBounded(ctx context.Context, r io.Reader, size int64, limit int) ([]byte, error) {
	if size > int64(limit) {
		return nil, tooLarge(limit)
	}
	next := bytes.MinRead
	if size >= 0 {
		next = int(size) + 1 // one more, so that finding the end needs no second piece
	}
	var pieces [][]byte
	for total := 0; total <= limit; next = min(max(total, bytes.MinRead), maxPiece) {
		need := total + next
		if len(pieces) > 0 {
			need *= 2 // the pieces are joined in the end
		}
		if err := node.Reserve(ctx, need); err != nil {
			return nil, err
		}
		piece, err := fill(r, make([]byte, 0, min(next-1, limit-total)+1))
		pieces, total = append(pieces, piece), total+len(piece)
		switch ended := err == io.EOF; { //nolint:errorlint // a wrapped one is a failure
		case err != nil && !ended:
			return nil, err
		case !ended || total > limit:
		case len(pieces) == 1:
			return piece, nil
		default:
			return bytes.Join(pieces, nil), nil
		}
	}
	return nil, tooLarge(limit)
}

// fill reads until b is full. Unlike io.ReadFull, it tells the end of r from a body that was cut.
func fill(r io.Reader, b []byte) (_ []byte, err error) {
	for err == nil && len(b) < cap(b) {
		var n int
		n, err = r.Read(b[len(b):cap(b)])
		b = b[:len(b)+n]
	}
	return b, err
}

func tooLarge(limit int) error {
	return fmt.Errorf("%w: the value exceeds the group's max-value of %d bytes", node.ErrTooLarge, limit)
}
