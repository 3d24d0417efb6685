package bench

import (
	"encoding"
	"errors"
	"reflect"

	"github.com/p2pcache/p2pcache/node"
)

// setSecret gives a node a secret, and never leaves encryption to the default, which differs
// between releases. With encrypt, a request fails if it cannot be encrypted.
func setSecret(config *node.Config, secret string, encrypt bool) error {
	config.Secret = []byte(secret)
	setting := "off"
	if encrypt {
		setting = "required"
	}
	// This file is also built against releases that lack the field.
	field := reflect.ValueOf(config).Elem().FieldByName("Encryption")
	switch {
	case field.IsValid():
		return field.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(setting))
	case encrypt:
		return errors.New("this release of p2pcache cannot encrypt with a secret")
	}
	return nil
}
