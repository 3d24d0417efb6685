package membership

import (
	"bytes"
	"cmp"
	"crypto/fips140"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
)

// maxKeys limits the keys in use at a time, because a packet is tried with each key until one fits.
const maxKeys = 8

// AddKey adds a key with which c accepts encrypted gossip. The key must be 16, 24 or 32 bytes long.
//
// To rotate the key of a running cluster, call AddKey on all members, then [Cluster.UseKey] on all
// members, and then [Cluster.RemoveKey] with the old key. Finish each step on all members before
// starting the next.
//
// AddKey fails if c is closed ([ErrClosed]), if the key has the wrong length, if c already has
// eight keys, or if c was started without a key.
func (c *Cluster) AddKey(key []byte) error {
	return c.changeKeys("add the gossip key", key, (*keyring).addLocked)
}

// UseKey makes c encrypt with key, which must have been added with [Cluster.AddKey]. c still
// accepts the previous key.
func (c *Cluster) UseKey(key []byte) error {
	return c.changeKeys("switch to the gossip key", key, (*keyring).useLocked)
}

// RemoveKey makes c refuse gossip that is encrypted with key. It must not be the key in use.
// Removing an unknown key is not an error.
func (c *Cluster) RemoveKey(key []byte) error {
	return c.changeKeys("remove the gossip key", key, (*keyring).removeLocked)
}

// changeKeys calls change with the lock held, and then gives the filter the new keys.
func (c *Cluster) changeKeys(call string, key []byte, change func(*keyring, []byte) error) error {
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	k := c.keys
	if !k.isEnabled() {
		return callError(call, errors.New("gossip is not encrypted; restart this member with an encryption key"))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	err := change(k, key)
	return callError(call, cmp.Or(err, k.filterKeys.Set(k.ring.GetKeys())))
}

// keyring holds the keys of gossip. The first one encrypts.
//
// memberlist's RemoveKey has a race: it moves the remaining keys in place, while other goroutines
// iterate over them. It moves none if the removed key is the last one, so removeLocked brings the
// key there first.
type keyring struct {
	mu         sync.Mutex          // guards changes of ring
	ring       *memberlist.Keyring // nil if gossip is not encrypted
	filterKeys filter.Keys         // those of ring, in its order
}

// newKeyring returns a keyring with one key. If key is empty, gossip is not encrypted, and no key
// can be added.
func newKeyring(key []byte) *keyring {
	if len(key) == 0 {
		return &keyring{}
	}
	// Config.validate has checked the key, so there are no errors.
	ring, _ := memberlist.NewKeyring(nil, slices.Clone(key))
	k := &keyring{ring: ring}
	_ = k.filterKeys.Set(ring.GetKeys())
	return k
}

// isEnabled reports whether gossip is encrypted.
func (k *keyring) isEnabled() bool { return k.ring != nil }

func (k *keyring) addLocked(key []byte) error {
	if err := checkKey(key); err != nil {
		return err
	}
	if !k.hasLocked(key) && len(k.ring.GetKeys()) >= maxKeys {
		return fmt.Errorf("too many encryption keys: the limit is %d", maxKeys)
	}
	return k.ring.AddKey(slices.Clone(key))
}

func (k *keyring) useLocked(key []byte) error {
	if !k.hasLocked(key) {
		return errors.New("the encryption key is not in the keyring; add it first")
	}
	return k.ring.UseKey(slices.Clone(key))
}

func (k *keyring) removeLocked(key []byte) error {
	inUse := k.ring.GetPrimaryKey()
	if bytes.Equal(inUse, key) {
		return errors.New("the encryption key is in use; switch to another one first")
	}
	if !k.hasLocked(key) {
		return nil
	}
	// Bring key to the end: use the last key until key is the last one. Each key that is in use for
	// a moment encrypts what is sent meanwhile. Members without that key lose it, which gossip
	// tolerates.
	for keys := k.ring.GetKeys(); !bytes.Equal(keys[len(keys)-1], key); keys = k.ring.GetKeys() {
		if err := k.ring.UseKey(keys[len(keys)-1]); err != nil {
			return err
		}
	}
	if err := k.ring.RemoveKey(key); err != nil {
		return err
	}
	return k.ring.UseKey(inUse)
}

func (k *keyring) hasLocked(key []byte) bool {
	return slices.ContainsFunc(k.ring.GetKeys(), func(have []byte) bool { return bytes.Equal(have, key) })
}

func checkKey(key []byte) error {
	if memberlist.ValidateKey(key) != nil {
		return fmt.Errorf("gossip encryption key must be 16, 24 or 32 bytes long, got %d", len(key))
	}
	if fips140.Enforced() { // memberlist calls cipher.NewGCM
		return errors.New("cannot encrypt gossip with GODEBUG=fips140=only, which forbids AES-GCM with nonces that the caller " +
			"chooses; set fips140=on, or use a static list of peers instead of gossip")
	}
	return nil
}
