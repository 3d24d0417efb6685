// Package gossiptest makes messages as memberlist sends them, for tests.
package gossiptest

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"testing"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

// Label is the beginning of packets and streams of a cluster with the default label.
const Label = "\xf4\x08p2pcache"

// Message encodes a message: its type and a map.
func Message(t testing.TB, kind byte, v any) []byte {
	t.Helper()
	b := bytes.NewBuffer([]byte{kind})
	if err := codec.NewEncoder(b, &codec.MsgpackHandle{}).Encode(v); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// PushPull returns the head of a push-pull that announces that many members, and that many bytes of
// other state.
func PushPull(t testing.TB, members, stateBytes int) []byte {
	t.Helper()
	return Message(t, 6, map[string]any{"Nodes": members, "UserStateLen": stateBytes, "Join": true})
}

// Compound returns a message that contains others.
func Compound(parts ...[]byte) []byte {
	b := []byte{7, byte(len(parts))}
	for _, p := range parts {
		b = binary.BigEndian.AppendUint16(b, uint16(len(p)))
	}
	return append(b, bytes.Join(parts, nil)...)
}

// EncryptedHead returns the beginning of an encrypted stream, up to the ciphertext of that length.
func EncryptedHead(length int) []byte {
	return binary.BigEndian.AppendUint32([]byte(Label+"\x0a"), uint32(length))
}

// EncryptedStream returns an encrypted stream with one message, as a member with the key would send
// it. It announces more bytes than it has. A stranger can replay such a stream.
func EncryptedStream(t testing.TB, key, message []byte, more int) []byte {
	t.Helper()
	block, err := aes.NewCipher(key)
	if err != nil {
		t.Fatal(err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		t.Fatal(err)
	}
	nonce := make([]byte, aead.NonceSize())
	head := EncryptedHead(1 + len(nonce) + len(message) + aead.Overhead() + more)
	data := append(bytes.Clone(head[len(Label):]), Label[2:]...)
	return bytes.Join([][]byte{head, {1}, nonce, aead.Seal(nil, nonce, message, data)}, nil)
}
