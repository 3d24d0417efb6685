package filter

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/subtle"
	"errors"
	"sync/atomic"
)

// encryptionVersion is the first byte of an encrypted message. It stands for AES-GCM without
// padding, which all members use. The nonce and the ciphertext follow.
const encryptionVersion = 1

const (
	nonceBytes = 12
	tagBytes   = 16

	// sealedHeadBytes is how many bytes checkFirstBlock needs. It is also the length of an
	// encrypted message that is empty.
	sealedHeadBytes = 1 + nonceBytes + tagBytes
)

// Keys decrypts messages. The zero value has no keys, which means that gossip is not encrypted. Its
// methods may be called concurrently.
type Keys struct {
	ciphers atomic.Pointer[[]keyCiphers] // nil before Set
}

// Set replaces the keys. Each must have 16, 24 or 32 bytes. They are tried in that order. After
// an error, the old keys stay.
func (k *Keys) Set(keys [][]byte) error {
	var all []keyCiphers
	for _, key := range keys {
		block, err := aes.NewCipher(key)
		if err != nil {
			return err
		}
		aead, err := cipher.NewGCM(block)
		if err != nil {
			return err
		}
		all = append(all, keyCiphers{block, aead})
	}
	k.ciphers.Store(&all)
	return nil
}

// keyCiphers decrypts messages that were encrypted with one key.
type keyCiphers struct {
	block cipher.Block
	aead  cipher.AEAD
}

// firstBlock decrypts the first 16 bytes of a message without authenticating them. Someone without
// the key cannot choose their plaintext, except by replaying the beginning of a message that they
// have overheard.
func (c keyCiphers) firstBlock(sealed []byte) []byte {
	var counter, plain [aes.BlockSize]byte
	copy(counter[:], sealed[1:1+nonceBytes])
	counter[aes.BlockSize-1] = 2 // AES-GCM encrypts the first block with counter 2
	c.block.Encrypt(plain[:], counter[:])
	subtle.XORBytes(plain[:], plain[:], sealed[1+nonceBytes:])
	return plain[:]
}

// checkFirstBlock returns an error if no member encrypted the message that begins with head. It
// decrypts the first block with each key, and asks isStart whether a message may begin so.
func (k *Keys) checkFirstBlock(head []byte, isStart func(plain []byte) bool) error {
	if err := checkSealed(head); err != nil {
		return err
	}
	for _, c := range *k.ciphers.Load() {
		if isStart(c.firstBlock(head)) {
			return nil
		}
	}
	return errWrongKey
}

// open decrypts and authenticates a message; data is authenticated with it. If isStart refuses the
// first block, the rest is not decrypted with that key. So packets of strangers cost little.
func (k *Keys) open(sealed, data []byte, isStart func(plain []byte) bool) ([]byte, error) {
	if err := checkSealed(sealed); err != nil {
		return nil, err
	}
	nonce, text := sealed[1:1+nonceBytes], sealed[1+nonceBytes:]
	for _, c := range *k.ciphers.Load() {
		if !isStart(c.firstBlock(sealed)) {
			continue
		}
		if plain, err := c.aead.Open(nil, nonce, text, data); err == nil && len(plain) > 0 {
			return plain, nil
		}
	}
	return nil, errWrongKey
}

func checkSealed(b []byte) error {
	switch {
	case len(b) == 0:
		return errEmpty
	case len(b) < sealedHeadBytes || b[0] != encryptionVersion:
		return errUnencrypted
	}
	return nil
}

var (
	errEncrypted   = errors.New("message is encrypted, but this member has no secret; give all members the same secret")
	errUnencrypted = errors.New("message is not encrypted, because the sender has no secret; give all members the same secret")
	errWrongKey    = errors.New("cannot decrypt the message; check that both members have the same secret")
)
