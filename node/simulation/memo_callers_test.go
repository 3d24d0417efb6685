package simulation_test

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func newCacheOf[V any](c *caches, level int, cfg memo.Config[string, V]) (cacheOf[V], error) {
	cfg = localIf(c.isLocal[level], cfg)
	if !c.hasNoLoader[level] {
		return memo.New(c.tags, levelNames[level], cfg)
	}
	loaders := cfg
	cfg.Load, cfg.LoadMany = nil, nil
	made, err := memo.New(c.tags, levelNames[level], cfg)
	return callersCache[V]{made, loaders}, err
}

// callersCache is a cache without a loader. Each Get brings the function of a Config.
type callersCache[V any] struct {
	*memo.Cache[string, V]
	loaders memo.Config[string, V]
}

func (c callersCache[V]) Get(ctx context.Context, key string) (_ V, err error) {
	defer recoverOrigin(&err)
	return c.GetOrLoad(ctx, key, func(ctx context.Context) (V, error) {
		if c.loaders.Load != nil {
			return c.loaders.Load(ctx, key)
		}
		values, err := c.loaders.LoadMany(ctx, []string{key})
		if byKey, ok := errors.AsType[node.KeyErrors](err); ok {
			err = byKey[key]
		}
		v, found := values[key]
		if err == nil && !found {
			err = node.ErrNotFound
		}
		return v, err
	})
}

func (c callersCache[V]) GetMany(ctx context.Context, keys []string) (_ map[string]V, err error) {
	defer recoverOrigin(&err)
	return c.GetManyOrLoad(ctx, keys, func(ctx context.Context, keys []string) (map[string]V, error) {
		if c.loaders.LoadMany != nil {
			return c.loaders.LoadMany(ctx, keys)
		}
		values, errs := make(map[string]V), node.KeyErrors{}
		for _, key := range keys {
			if v, err := c.loaders.Load(ctx, key); err != nil {
				errs[key] = err
			} else {
				values[key] = v
			}
		}
		return values, errs
	})
}

// recoverOrigin turns a panic of the origin into an error, as a server does for its handlers.
func recoverOrigin(err *error) {
	switch cause := recover(); cause {
	case nil:
	case originPanic:
		*err = errors.New(originPanic)
	default:
		panic(cause)
	}
}
