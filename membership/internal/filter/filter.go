// Package filter refuses packets and streams that no member of a cluster would send, before
// memberlist handles them.
package filter

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
	"golang.org/x/time/rate"
)

const (
	// maxMemberBytes is the most that one member takes in a push-pull.
	maxMemberBytes = 1 << 10

	// maxNewsBytes is the most that all other state takes in a push-pull.
	maxNewsBytes = 2 << 20

	// nodeBytes is what memberlist allocates for each member that a push-pull announces in its
	// head.
	nodeBytes = 128
)

// Errors that callers distinguish. The text of any other error says why something was refused.
var (
	// ErrTunnel says that an incoming stream begins with a TunnelHead, which has been read.
	ErrTunnel = errors.New("expected a gossip request, got gossip packets tunneled over TCP")

	// ErrHTTP says that an HTTP server answers on an outgoing stream.
	ErrHTTP = errors.New("expected a gossip response, got HTTP")

	// ErrMalformed says that a packet or stream does not have the format of memberlist.
	ErrMalformed = errors.New("malformed gossip message")

	// ErrProbe says that an incoming stream is an HTTPProbe. It is no fault of its own: the stream
	// that its sender opened before was refused, for the true cause.
	ErrProbe = errors.New("rejected an HTTP probe on the gossip port, sent by a member that failed to join")
)

var (
	errNotGossip   = errors.New("not the p2pcache gossip protocol; only members may use a gossip port")
	errHTTPRequest = errors.New("received HTTP or TLS on the gossip port; clients, commands and health checks must use the HTTP port")
)

// HTTPProbe is what members send to a port that has hung up on their gossip, to find out whether it
// belongs to an HTTP server.
const HTTPProbe = "HEAD / HTTP/1.0\r\n\r\n"

// Filter accepts only what a member of this cluster may have sent: with its label, encrypted with
// one of its keys, and not designed to take much memory. memberlist checks label and key as well,
// but only logs what it refuses. With a Filter, strangers can be counted and told from faulty
// members. Its methods may be called concurrently.
type Filter struct {
	label      string
	keys       *Keys
	maxMembers int           // in a push-pull
	pingLimit  *rate.Limiter // for indirect pings, which anybody can ask for if there is no key
}

// New returns the filter of a cluster with that label and up to maxMembers members. The keys may
// change later.
func New(label string, keys *Keys, maxMembers int) *Filter {
	return &Filter{label: label, keys: keys, maxMembers: maxMembers, pingLimit: NewLimiter()}
}

// HasKeys reports whether gossip is encrypted. If not, strangers can imitate members.
func (f *Filter) HasKeys() bool { return f.keys.ciphers.Load() != nil }

// Packet returns an error if no member would send that packet.
func (f *Filter) Packet(b []byte) error {
	body, label, err := memberlist.RemoveLabelHeaderFromPacket(b)
	if err != nil {
		return ErrMalformed
	}
	if label != f.label {
		return wrongLabel(label)
	}
	plain := body
	if f.HasKeys() {
		if plain, err = f.keys.open(body, []byte(label), isPacketStart); err != nil {
			return err
		}
	}
	return f.checkMessages(plain)
}

// wrongLabel returns an error with the beginning of a label. A stranger may have chosen it.
func wrongLabel(label string) error {
	if label == "" { // all members have one
		return errNotGossip
	}
	return fmt.Errorf("the sender has the cluster name %.64q; check that all members have the same cluster name", label)
}

// unlabeled returns the error for an incoming stream whose first byte does not begin a label. It
// reads only as long as the stream may be an HTTPProbe.
func unlabeled(first byte, rest io.Reader) error {
	isMethod := 'A' <= first && first <= 'Z'
	if !isMethod && first != tlsHandshakeRecord {
		return errNotGossip
	}
	for i, b := 0, first; b == HTTPProbe[i]; i++ {
		if i == len(HTTPProbe)-1 {
			return ErrProbe
		}
		b, _ = readByte(rest) // 0 after an error
	}
	return errHTTPRequest
}

// Source is a stream to check. The filter tells it about its progress, so that it can limit the
// number and the memory of streams.
type Source interface {
	io.Reader

	// Reserve counts memory that memberlist will allocate for the stream, besides the bytes read.
	Reserve(bytes int)

	// Recognised is called if the stream begins as if a member had encrypted it, before the filter
	// reads the rest. It returns an error if the stream was closed meanwhile.
	Recognised() error

	// Accepted is called if the stream was accepted. Without a key, anybody may have sent it, and
	// authenticated is false. It returns an error if the stream was closed meanwhile.
	Accepted(authenticated bool) error
}

// Stream checks the beginning of a stream, or all of it if it is encrypted. If the stream is not
// incoming, this member has opened it, and the answer has no label. Stream returns a reader that
// starts from the beginning again. An error says why no member would send the stream, or wraps a
// read error.
func (f *Filter) Stream(src Source, incoming bool) (io.Reader, error) {
	var seen bytes.Buffer
	limited := io.LimitReader(src, f.maxStreamBytes())
	head := io.TeeReader(limited, &seen)
	kind, err := f.readStreamHead(head, incoming)
	if err != nil {
		return nil, err
	}
	switch {
	case incoming && kind == tunnelMessage:
		err = ErrTunnel
	case kind == encryptedMessage:
		err = f.checkEncrypted(head, &seen, src)
	case !incoming && fieldNames(kind) == nil: // another kind of server has answered
		err = errNotGossip
	case f.HasKeys():
		err = errUnencrypted
	default:
		err = f.checkStreamMessage(head, kind, src)
	}
	if err != nil {
		return nil, err
	}
	if err := src.Accepted(f.HasKeys()); err != nil {
		return nil, err
	}
	return io.MultiReader(&seen, limited), nil
}

func (f *Filter) maxStreamBytes() int64 {
	return int64(f.maxMembers)*maxMemberBytes + maxNewsBytes
}

// readStreamHead reads the type of the message, after the label if the stream is incoming.
func (f *Filter) readStreamHead(r io.Reader, incoming bool) (byte, error) {
	kind, err := readByte(r)
	if err == nil && !incoming && IsHTTP(kind) {
		return 0, ErrHTTP
	}
	if err != nil || !incoming {
		return kind, err
	}
	if kind != labelMessage {
		return 0, unlabeled(kind, r)
	}
	length, err := readByte(r)
	if err != nil {
		return 0, err
	}
	label := make([]byte, length)
	if _, err := io.ReadFull(r, label); err != nil {
		return 0, err
	}
	if string(label) != f.label {
		return 0, wrongLabel(string(label))
	}
	return readByte(r)
}

// checkEncrypted checks an encrypted message: a length of four bytes, and the ciphertext. r also
// writes what it reads to seen.
//
// A message can be authenticated only when all of it has arrived. So the first block must decrypt
// to the beginning of a message before the rest is read.
func (f *Filter) checkEncrypted(r io.Reader, seen *bytes.Buffer, src Source) error {
	if !f.HasKeys() {
		return errEncrypted
	}
	head := [5]byte{encryptedMessage}
	if _, err := io.ReadFull(r, head[1:]); err != nil {
		return err
	}
	length := int64(binary.BigEndian.Uint32(head[1:]))
	if length > f.maxStreamBytes() {
		return fmt.Errorf("gossip message is too large: %d bytes", length)
	}
	begins := seen.Len()
	if _, err := io.CopyN(io.Discard, r, min(length, sealedHeadBytes)); err != nil {
		return err
	}
	if err := f.keys.checkFirstBlock(seen.Bytes()[begins:], isStreamStart); err != nil {
		return err
	}
	if err := src.Recognised(); err != nil {
		return err
	}
	if _, err := io.CopyN(io.Discard, r, length-sealedHeadBytes); err != nil {
		return err
	}
	plain, err := f.keys.open(seen.Bytes()[begins:], append(head[:], f.label...), isStreamStart)
	if err != nil {
		return err
	}
	return f.checkStreamMessage(bytes.NewReader(plain[1:]), plain[0], src)
}

// checkStreamMessage checks a message after decryption, if it was encrypted.
func (f *Filter) checkStreamMessage(r io.Reader, kind byte, src Source) error {
	switch kind {
	case pingMessage, ackMessage, errorMessage:
		return nil
	case pushPullMessage:
		return f.checkPushPull(r, src)
	case compressedMessage:
		return errCompressed
	}
	return unexpectedType(kind)
}

// checkPushPull checks the head of a push-pull, because memberlist allocates memory according to it
// before the rest has arrived. Its own limits, a million members and 20 MiB, allow over 100 MiB for
// each stream.
func (f *Filter) checkPushPull(r io.Reader, src Source) error {
	var head struct{ Nodes, UserStateLen int }
	if err := decode(r, &head); err != nil {
		return err
	}
	// Twice the maximum, because a push-pull also contains members that were gone recently.
	if head.Nodes < 0 || head.Nodes > 2*f.maxMembers {
		return fmt.Errorf("gossip state sync message has an invalid or excessive member count: %d", head.Nodes)
	}
	if head.UserStateLen < 0 || head.UserStateLen > maxNewsBytes {
		return fmt.Errorf("gossip state sync message has an invalid or excessive size: %d bytes", head.UserStateLen)
	}
	src.Reserve(head.Nodes*nodeBytes + head.UserStateLen)
	return nil
}

// decode returns ErrMalformed, unless the error is one of reading.
func decode(r io.Reader, v any) error {
	err := codec.NewDecoder(r, &codec.MsgpackHandle{}).Decode(v)
	var wrapper interface{ Cause() error } // the decoder's errors have no Unwrap
	if errors.As(err, &wrapper) {
		err = cmp.Or(wrapper.Cause(), err)
	}
	var netErr net.Error
	if err == nil || errors.As(err, &netErr) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	return ErrMalformed
}

func readByte(r io.Reader) (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	return b[0], err
}

// TunnelHead returns the beginning of a stream that is not for memberlist, but a tunnel for
// packets. The Filter of the member that receives it returns ErrTunnel.
func (f *Filter) TunnelHead() []byte { return append(LabelHead(f.label), tunnelMessage) }

// LabelHead returns the beginning of each stream that a member with that label opens.
func LabelHead(label string) []byte { return append([]byte{labelMessage, byte(len(label))}, label...) }

// IsHTTP reports whether a reply that begins with b comes from an HTTP server: b begins "HTTP" or a
// TLS alert. No message of memberlist begins with either.
func IsHTTP(b byte) bool { return b == 'H' || b == tlsAlertRecord }

// Types of TLS records.
const (
	tlsAlertRecord     = 21
	tlsHandshakeRecord = 22
)

// unauthenticatedRate is the events a second, and the burst, that NewLimiter allows. Members rarely
// need any of them.
const unauthenticatedRate = 256

// NewLimiter limits how often a member without a key does something because a packet asks for it.
// Without that, a stranger could make the member flood any host, or start a goroutine for each of a
// hundred messages in a packet.
func NewLimiter() *rate.Limiter { return rate.NewLimiter(unauthenticatedRate, unauthenticatedRate) }
