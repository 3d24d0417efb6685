// Package secrets has what protects a cluster:
//
//	keyring.go               the keys that are derived from its secrets
//	certificates.go          files for TLS, which are read again when they change
//	certificates_monitor.go  the log of certificates that are invalid, or expire soon
package secrets

import (
	"bytes"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/p2pcache/p2pcache/internal/setting"
)

// Keys are derived from one secret. There is one key for each purpose, and no key reveals another
// one or the secret.
type Keys struct {
	Gossip []byte // AES-256
	http   []byte // HMAC-SHA256
	Pages  []byte // HMAC-SHA256, for package nodeadmin
}

// Keyring has the keys of a cluster's secrets. All are accepted, and the first are used. It is
// immutable. If it is empty, nothing is protected.
type Keyring []Keys

// NewKeyring returns the keys of the secret in use and of others that are accepted. It returns nil
// if there is no secret at all.
func NewKeyring(use []byte, accept [][]byte) (Keyring, error) {
	if len(use) == 0 && len(accept) == 0 {
		return nil, nil
	}
	var ring Keyring
	for _, secret := range append([][]byte{use}, accept...) {
		if len(secret) == 0 {
			return nil, errors.New("a secret must not be empty")
		}
		if len(bytes.Trim(secret, "\x00")) == 0 {
			return nil, errors.New("a secret must not consist only of NUL bytes")
		}
		k, err := deriveKeys(secret)
		if err != nil {
			return nil, fmt.Errorf("cannot derive keys from a secret of %d bytes: %w", len(secret), err)
		}
		if !ring.has(k) {
			ring = append(ring, k)
		}
	}
	if len(ring) > setting.MaxSecrets {
		return nil, fmt.Errorf("too many secrets: got %d, the limit is %d", len(ring), setting.MaxSecrets)
	}
	return ring, nil
}

func deriveKeys(secret []byte) (Keys, error) {
	gossip, err := hkdf.Key(sha256.New, secret, nil, "p2pcache gossip 1", sha256.Size)
	if err != nil {
		return Keys{}, err
	}
	http, err := hkdf.Key(sha256.New, secret, nil, "p2pcache http 1", sha256.Size)
	if err != nil {
		return Keys{}, err
	}
	pages, err := hkdf.Key(sha256.New, secret, nil, "p2pcache pages 1", sha256.Size)
	return Keys{Gossip: gossip, http: http, Pages: pages}, err
}

func (r Keyring) has(k Keys) bool {
	return slices.ContainsFunc(r, func(have Keys) bool { return bytes.Equal(have.Gossip, k.Gossip) })
}

// Use returns the keys in use. They are zero if nothing is protected.
func (r Keyring) Use() Keys {
	if len(r) == 0 {
		return Keys{}
	}
	return r[0]
}

// GiveHTTP sets the keys for HTTP in a server or a client of package transport.
func (r Keyring) GiveHTTP(side interface {
	SetKeys(use []byte, accept ...[]byte)
}) {
	var accept [][]byte
	for _, k := range r {
		accept = append(accept, k.http)
	}
	side.SetKeys(r.Use().http, accept...)
}

// Gossip is what has the keys for gossip, such as a *membership.Cluster.
type Gossip interface {
	AddKey(key []byte) error
	UseKey(key []byte) error
	RemoveKey(key []byte) error
}

// GiveGossip replaces the keys of old in a cluster by those of r.
func (r Keyring) GiveGossip(cluster Gossip, old Keyring) error {
	if len(r) == 0 {
		return nil
	}
	for _, k := range r {
		if err := cluster.AddKey(k.Gossip); err != nil {
			return err
		}
	}
	if err := cluster.UseKey(r.Use().Gossip); err != nil {
		return err
	}
	for _, k := range old {
		if r.has(k) {
			continue
		}
		if err := cluster.RemoveKey(k.Gossip); err != nil {
			return err
		}
	}
	return nil
}
