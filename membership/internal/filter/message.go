package filter

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// The types of messages in memberlist's protocol. The type is the first byte of a message. The
// label comes before it, if there is one, and encryption is applied to all of it.
const (
	pingMessage         = 0
	indirectPingMessage = 1
	ackMessage          = 2
	suspectMessage      = 3
	aliveMessage        = 4
	deadMessage         = 5
	pushPullMessage     = 6
	compoundMessage     = 7
	userMessage         = 8
	compressedMessage   = 9
	encryptedMessage    = 10
	nackMessage         = 11
	crcMessage          = 12
	errorMessage        = 13
	labelMessage        = 244
	tunnelMessage       = 245 // not of memberlist: see Filter.TunnelHead
)

// crcBytes is the length of a checksum, including its message type.
const crcBytes = 5

var (
	errEmpty      = errors.New("empty gossip message")
	errCompressed = errors.New("compressed gossip messages are not supported")

	errTooManyPings = errors.New("too many gossip requests to ping other members (indirect probes): rate limit exceeded")
)

func unexpectedType(kind byte) error { return fmt.Errorf("unexpected gossip message type %d", kind) }

// checkMessages checks each message in a packet that has no label and is not encrypted. It returns
// an error if no member would send the packet.
func (f *Filter) checkMessages(b []byte) error {
	if len(b) >= crcBytes && b[0] == crcMessage {
		b = b[crcBytes:]
	}
	if len(b) == 0 || b[0] != compoundMessage {
		return f.checkMessage(b)
	}
	return f.checkParts(b[1:])
}

// checkMessage returns an error if b cannot be a message in a packet. A compound message inside
// another one is refused. No member sends that, and it could contain thousands of messages. Without
// a key, indirect pings are limited.
func (f *Filter) checkMessage(b []byte) error {
	switch {
	case len(b) == 0:
		return errEmpty
	case b[0] == userMessage:
		return nil
	case b[0] == compressedMessage:
		return errCompressed
	case !isSWIMMessage(b[0]):
		return unexpectedType(b[0])
	case !isMap(b[1:]):
		return ErrMalformed
	case b[0] == indirectPingMessage && !f.HasKeys() && !f.pingLimit.Allow():
		return errTooManyPings
	}
	return nil
}

// isSWIMMessage reports whether a type is that of a probe, its answer, or news about a member.
func isSWIMMessage(kind byte) bool {
	return slices.Contains([]byte{pingMessage, indirectPingMessage, ackMessage, nackMessage, suspectMessage, aliveMessage, deadMessage}, kind)
}

// isMap reports whether b begins with a MessagePack map of up to 15 fields. memberlist finds other
// errors.
func isMap(b []byte) bool { return len(b) > 0 && b[0]&0xf0 == 0x80 }

// isPacketStart reports whether a packet can begin with b.
func isPacketStart(b []byte) bool {
	switch b[0] {
	case userMessage, compoundMessage, crcMessage:
		return true
	}
	return (isSWIMMessage(b[0]) || b[0] == compressedMessage) && isMap(b[1:])
}

// isStreamStart reports whether a message on a stream can begin with the 16 bytes in b: a type, a
// map, and the name of one of its fields. At most one in 2^40 random blocks passes.
func isStreamStart(b []byte) bool {
	return isMap(b[1:]) && slices.ContainsFunc(fieldNames(b[0]), func(field string) bool {
		return b[2] == fixstr|byte(len(field)) && bytes.HasPrefix(b[3:], []byte(field))
	})
}

// fixstr begins a string of up to 31 bytes in MessagePack. The length is in the lower bits.
const fixstr = 0xa0

// fieldNames returns the fields of a message on a stream. They can come in any order.
func fieldNames(kind byte) []string {
	switch kind {
	case pushPullMessage:
		return []string{"Join", "Nodes", "UserStateLen"}
	case pingMessage:
		return []string{"Node", "SeqNo", "SourceAddr", "SourceNode", "SourcePort"}
	case ackMessage:
		return []string{"Payload", "SeqNo"}
	case errorMessage:
		return []string{"Error"}
	case compressedMessage:
		return []string{"Algo", "Buf"}
	}
	return nil
}

// checkParts checks each part of a compound message. It consists of a count in one byte, the
// lengths in two bytes each, and the parts.
func (f *Filter) checkParts(b []byte) error {
	if len(b) == 0 || len(b) < 1+2*int(b[0]) {
		return ErrMalformed
	}
	lengths, parts := b[1:1+2*int(b[0])], b[1+2*int(b[0]):]
	for ; len(lengths) > 0; lengths = lengths[2:] {
		n := int(binary.BigEndian.Uint16(lengths))
		if n > len(parts) {
			return ErrMalformed
		}
		if err := f.checkMessage(parts[:n]); err != nil {
			return err
		}
		parts = parts[n:]
	}
	return nil
}
