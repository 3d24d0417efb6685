package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/p2pcache/p2pcache/internal/protofield"
)

// Kind says what a frame carries. Readers skip kinds that they do not know.
type Kind byte

// The kinds of frames. Their numbers are part of the protocol.
const (
	KindRequest Kind = 1 + iota // a message Request
	KindReply                   // a message Reply
	KindCancel                  // a Signal: the client no longer waits for that request
	KindPing                    // a Signal, to be answered by a pong with the same number
	KindPong                    // a Signal
	KindProof                   // a Proof, from the client
	KindGoAway                  // no message: send no more requests on this session
	KindLarge                   // a Signal: that reply waits for a connection for large frames
)

const (
	// frameHeadBytes is the size of a frame's length and kind. The length is a big-endian uint32,
	// and counts the kind and the message.
	frameHeadBytes = 5

	// MaxSmallFrame limits the frames on a session's first connection, in bytes. So no frame there
	// delays the next one for long.
	MaxSmallFrame = 64 << 10

	// MinLargeValue is the length of the shortest value that goes on a connection for large frames,
	// in bytes.
	MinLargeValue = 32 << 10

	// MaxFrameKey limits the group and key of a request in a frame, together and in bytes. Longer
	// ones go in plain HTTP.
	MaxFrameKey = 16 << 10

	// MaxLargePrefix is how far into a large frame its value must begin, in bytes.
	MaxLargePrefix = 24 << 10

	// firstBuffer is the initial size of a FrameReader's buffer, in bytes.
	firstBuffer = 4 << 10
)

// beginFrame appends the head of a frame. endFrame fills in its length.
func beginFrame(b []byte, k Kind) []byte { return append(b, 0, 0, 0, 0, byte(k)) }

// endFrame sets the length of the frame that begins at start. The caller still has to append more
// bytes to it.
func endFrame(b []byte, start, more int) []byte {
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-frameHeadBytes+1+more))
	return b
}

// FrameReader reads frames from a connection.
type FrameReader struct {
	conn io.Reader
	Max  int // the most bytes of a frame that it reads into buf
	buf  []byte
	next int // where the next frame begins in buf
	end  int // where the bytes that were read end in buf
}

// NewFrameReader returns a reader that buffers up to limit bytes of each frame. early was read from
// the connection before.
func NewFrameReader(conn io.Reader, limit int, early []byte) *FrameReader {
	r := &FrameReader{conn: conn, Max: limit, buf: make([]byte, max(firstBuffer, len(early)))}
	r.end = copy(r.buf, early)
	return r
}

// Buffered reports whether a whole frame is in the buffer.
func (r *FrameReader) Buffered() bool {
	have := r.end - r.next
	return have >= frameHeadBytes && uint64(have) >= 4+uint64(binary.BigEndian.Uint32(r.buf[r.next:]))
}

// Frame is a frame, or the beginning of a large one.
type Frame struct {
	Kind    Kind
	Message []byte // valid until the next read
	Rest    int    // bytes of the message that are still to be read from the connection
}

// Read returns the next frame. If it is longer than the reader's limit, Read returns its beginning,
// and the caller must read the rest from the connection.
func (r *FrameReader) Read() (Frame, error) {
	if err := r.fill(frameHeadBytes); err != nil {
		return Frame{}, err
	}
	head := r.buf[r.next:]
	length := binary.BigEndian.Uint32(head)
	if length == 0 || length > math.MaxInt32 {
		return Frame{}, fmt.Errorf("binary protocol message has an invalid length of %d bytes", length)
	}
	k, total := Kind(head[4]), int(length)-1
	inside := min(total, r.Max-frameHeadBytes)
	if err := r.fill(frameHeadBytes + inside); err != nil {
		return Frame{}, unexpected(err)
	}
	start := r.next + frameHeadBytes
	r.next = start + inside
	return Frame{Kind: k, Message: r.buf[start:r.next], Rest: total - inside}, nil
}

// ReadSmall returns the next frame, and fails if it is longer than the reader's limit.
func (r *FrameReader) ReadSmall() (Frame, error) {
	f, err := r.Read()
	if err == nil && f.Rest > 0 {
		return Frame{}, fmt.Errorf("binary protocol message is %d bytes long, the limit is %d", len(f.Message)+f.Rest+frameHeadBytes, r.Max)
	}
	return f, err
}

// fill reads until the buffer has n bytes of the next frame. It may read more.
func (r *FrameReader) fill(n int) error {
	if r.end-r.next >= n {
		return nil
	}
	r.grow(n)
	for r.end-r.next < n {
		got, err := r.conn.Read(r.buf[r.end:])
		if got == 0 && err != nil {
			if r.end > r.next {
				err = unexpected(err)
			}
			return err
		}
		r.end += got
	}
	return nil
}

// grow makes room for n bytes of the next frame. It moves the frame to the beginning of the buffer,
// and enlarges a buffer that was full.
func (r *FrameReader) grow(n int) {
	full := r.end == len(r.buf)
	kept := r.buf[r.next:r.end]
	if size := len(r.buf); n > size || full && size < r.Max {
		for size < n || full && size == len(r.buf) {
			size *= 4
		}
		r.buf = make([]byte, min(size, r.Max))
	}
	r.next, r.end = 0, copy(r.buf, kept)
}

func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// signalNumber is the field of the message Signal.
const signalNumber = 1<<3 | protofield.Varint

// AppendSignal appends a frame with a message Signal. The message is empty if number is 0.
func AppendSignal(b []byte, k Kind, number uint64) []byte {
	start := len(b)
	return endFrame(protofield.AppendNumber(beginFrame(b, k), signalNumber, number), start, 0)
}

// ParseSignal parses a message Signal.
func ParseSignal(b []byte) (number uint64, err error) {
	for len(b) > 0 {
		var f protofield.Field
		rest, ok := f.Cut(b)
		if !ok {
			return 0, protofield.ErrMalformed
		}
		if f.Tag == signalNumber {
			number = f.Number
		}
		b = rest
	}
	return number, nil
}
