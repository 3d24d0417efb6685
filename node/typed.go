package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Typed reads and writes a Group's values as values of type T. It has no state of its own. It is
// safe for concurrent use if its Codec is.
type Typed[T any] struct {
	Group *Group
	Codec Codec[T]
}

// NewTyped returns a Typed for a group.
func NewTyped[T any](g *Group, codec Codec[T]) Typed[T] { return Typed[T]{Group: g, Codec: codec} }

// TypedOrigin reads values of type T from an origin: one by one, many at once, or both. If both
// functions are nil, there is no origin.
type TypedOrigin[T any] struct {
	// Load is GroupConfig.Load. life is the value's TTL; 0 means the group's.
	Load func(ctx context.Context, key string) (v T, life time.Duration, err error)

	// LoadMany is GroupConfig.LoadMany. life is the TTL of each of the values; 0 means the group's.
	// A value that cannot be encoded fails only its key.
	LoadMany func(ctx context.Context, keys []string) (found map[string]T, life time.Duration, err error)
}

// NewTypedGroup makes a group on a node, as Node.NewGroup does, whose values have type T. They come
// from origin, and cfg.Load and cfg.LoadMany must be nil.
func NewTypedGroup[T any](n *Node, name string, cfg GroupConfig, codec Codec[T], origin TypedOrigin[T]) (Typed[T], error) {
	if cfg.Load != nil || cfg.LoadMany != nil {
		return Typed[T]{}, fmt.Errorf("node: group %q: a typed group has its loaders in a TypedOrigin, not in its GroupConfig", name)
	}
	if origin.Load != nil {
		cfg.Load = TypedLoader(codec, origin.Load)
	}
	if origin.LoadMany != nil {
		cfg.LoadMany = typedLoadMany(codec, origin.LoadMany)
	}
	g, err := n.NewGroup(name, cfg)
	return NewTyped(g, codec), err
}

// Get is Group.Get. If a value cannot be decoded, it is loaded again from the origin: first by the
// key's owner, and then, if that value cannot be decoded either, by this node for itself. The owner
// may run another release with another codec. Each of them uses its result for a second, or until
// the key is written, if it has room for that. The origin's value also replaces one that was Set.
// Get fails if the origin's value cannot be decoded, or if a value was Set and no origin has its
// key.
func (t Typed[T]) Get(ctx context.Context, key string) (T, error) {
	v, err := t.Group.Get(ctx, key)
	if err != nil {
		var none T
		return none, err
	}
	decoded, err := t.decode(key, v)
	if err != nil && t.Group.cfg.Load != nil {
		values, errs := t.getAgain(ctx, []string{key})
		return values[0], errs[0]
	}
	return decoded, err
}

// getAgain gets keys whose values could not be decoded. It returns a value or an error for each.
func (t Typed[T]) getAgain(ctx context.Context, keys []string) ([]T, []error) {
	values := make([]T, len(keys))
	return values, t.Group.getDecodable(ctx, keys, func(i int, v Value) (err error) {
		values[i], err = t.decode(keys[i], v)
		return err
	})
}

func (t Typed[T]) decode(key string, v Value) (T, error) {
	decoded, err := t.Codec.Unmarshal(v.Data)
	if err != nil {
		var none T
		return none, fmt.Errorf("unmarshal the value of %q: %w", key, err)
	}
	return decoded, nil
}

// GetMany is Group.GetMany. Values that cannot be decoded are loaded again, as in Get. They
// share calls of LoadMany. If that fails, the error is among those that GetMany returns.
func (t Typed[T]) GetMany(ctx context.Context, keys []string) (map[string]T, error) {
	values, err := t.Group.GetMany(ctx, keys)
	all := collector[T]{values: make(map[string]T, len(values))}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all.errs = slices.Clone(joined.Unwrap())
	}
	var bad []string
	for key, v := range values {
		switch decoded, err := t.decode(key, v); {
		case err == nil:
			all.values[key] = decoded
		case t.Group.cfg.Load == nil:
			all.errs = append(all.errs, &keyError{key, err})
		default:
			bad = append(bad, key)
		}
	}
	if len(bad) > 0 {
		again, errs := t.getAgain(ctx, bad)
		for i, key := range bad {
			all.add(key, again[i], errs[i])
		}
	}
	return all.values, errors.Join(all.errs...)
}

// Set is Group.Set. life is the value's TTL; 0 means the group's.
func (t Typed[T]) Set(ctx context.Context, key string, v T, life time.Duration) error {
	data, err := t.Codec.Marshal(v)
	if err != nil {
		return fmt.Errorf("marshal the value of %q: %w", key, err)
	}
	return t.Group.Set(ctx, key, Value{Data: data, TTL: life})
}

// Remove is Group.Remove.
func (t Typed[T]) Remove(ctx context.Context, keys ...string) error {
	return t.Group.Remove(ctx, keys...)
}

// TypedLoader returns a Loader that calls load and encodes its result. life is the value's TTL; 0
// means the group's.
func TypedLoader[T any](codec Codec[T], load func(ctx context.Context, key string) (v T, life time.Duration, err error)) Loader {
	return func(ctx context.Context, key string) (Value, error) {
		v, life, err := load(ctx, key)
		if err != nil {
			return Value{TTL: life}, err // with ErrUnchanged, the TTL counts
		}
		data, err := codec.Marshal(v)
		if err != nil {
			return Value{}, fmt.Errorf("marshal: %w", err)
		}
		return Value{Data: data, TTL: life}, nil
	}
}

// typedLoadMany is TypedLoader for many keys.
func typedLoadMany[T any](codec Codec[T], load func(context.Context, []string) (map[string]T, time.Duration, error)) func(context.Context, []string) (map[string]Value, error) {
	return func(ctx context.Context, keys []string) (map[string]Value, error) {
		found, life, failed := load(ctx, keys) // the values may count all the same
		values, unencoded := make(map[string]Value, len(found)), KeyErrors{}
		for key, v := range found {
			data, err := codec.Marshal(v)
			if err != nil {
				unencoded[key] = fmt.Errorf("marshal: %w", err)
				continue
			}
			values[key] = Value{Data: data, TTL: life}
		}
		if len(unencoded) > 0 {
			failed = errors.Join(unencoded, failed) // of two errors for a key, the last one counts
		}
		return values, failed
	}
}

// Codec turns values of type T into bytes and back. Both functions are required, and are called
// concurrently.
type Codec[T any] struct {
	Marshal   func(T) ([]byte, error)
	Unmarshal func([]byte) (T, error) // must not change or keep its argument
}

// JSON returns a Codec that uses encoding/json.
func JSON[T any]() Codec[T] {
	return Codec[T]{
		Marshal: func(v T) ([]byte, error) { return json.Marshal(v) },
		Unmarshal: func(data []byte) (v T, err error) {
			err = json.Unmarshal(data, &v)
			return v, err
		},
	}
}
