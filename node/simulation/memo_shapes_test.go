package simulation_test

import (
	"context"

	"github.com/p2pcache/p2pcache/node/memo"
)

// wider is computed after a deploy that has added a field. JSON decodes each as the other.
type wider struct {
	computed
	Added int
}

func (c *caches) newCache(level int) (cache, error) {
	narrow := c.config(level)
	if !c.isWider {
		narrow.Strict = c.strict
		return newCacheOf(c, level, narrow)
	}
	cfg := memo.Config[string, wider]{GroupConfig: narrow.GroupConfig, Version: narrow.Version, Tags: narrow.Tags, Strict: c.strict}
	if narrow.Load != nil {
		cfg.Load = func(ctx context.Context, key string) (wider, error) {
			v, err := narrow.Load(ctx, key)
			return wider{computed: v}, err
		}
	} else {
		cfg.LoadMany = func(ctx context.Context, keys []string) (map[string]wider, error) {
			values, err := narrow.LoadMany(ctx, keys)
			return convert(values, func(v computed) wider { return wider{computed: v} }), err
		}
	}
	made, err := newCacheOf(c, level, cfg)
	return widerCache{made}, err
}

type widerCache struct{ cacheOf[wider] }

func (c widerCache) Get(ctx context.Context, key string) (computed, error) {
	v, err := c.cacheOf.Get(ctx, key)
	return v.computed, err
}

func (c widerCache) GetMany(ctx context.Context, keys []string) (map[string]computed, error) {
	values, err := c.cacheOf.GetMany(ctx, keys)
	return convert(values, func(v wider) computed { return v.computed }), err
}

func convert[From, To any](values map[string]From, f func(From) To) map[string]To {
	converted := make(map[string]To, len(values))
	for key, v := range values {
		converted[key] = f(v)
	}
	return converted
}
