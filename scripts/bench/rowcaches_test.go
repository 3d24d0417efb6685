package bench

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/golang/groupcache"
	"github.com/maypok86/otter/v2"
	"github.com/redis/rueidis"

	"github.com/p2pcache/p2pcache/node"
	dropin "github.com/p2pcache/p2pcache/node/groupcache"
	"github.com/p2pcache/p2pcache/node/memo"
)

const rowGroup = "rows"

// The names of the operations.
const (
	groupGet     = "Group.Get"
	groupGetMany = "Group.GetMany"
	groupRemove  = "Group.Remove"
	groupSet     = "Group.Set"
	dropInGet    = "groupcache.Get"
	memoGet      = "memo.Get"
	memoGetMany  = "memo.GetMany"
	memoGetUUIDs = "memo.GetMany-UUID"
	memoRemove   = "memo.Remove"
)

func nodeOperations(n *node.Node, s RowSetup) (operations, error) {
	all, err := groupOperations(n, s)
	if err != nil {
		return nil, err
	}
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2}) // as memo.Start does
	if err != nil {
		return nil, err
	}
	byID, err := memo.New(tags, "by-id", memoConfig(intKeys))
	if err != nil {
		return nil, err
	}
	byUUID, err := memo.New(tags, "by-uuid", memoConfig(uuidKeys))
	if err != nil {
		return nil, err
	}
	all[memoGet] = func(ctx context.Context, ids []int) error {
		value, err := byID.Get(ctx, ids[0])
		return checkRow(ids[0], value, err)
	}
	all[memoGetMany] = memoManyGetter(byID, intKeys)
	all[memoGetUUIDs] = memoManyGetter(byUUID, uuidKeys)
	all[memoRemove] = func(ctx context.Context, ids []int) error { return byID.Remove(ctx, ids...) }
	all[dropInGet] = dropInGetter(s.MemberBytes)
	return all, nil
}

func groupOperations(n *node.Node, s RowSetup) (operations, error) {
	load := func(key string) node.Value { return node.Value{Data: loadRowBytes(idOfName(key))} }
	g, err := n.NewGroup(rowGroup, node.GroupConfig{
		MaxBytes: s.MemberBytes, Replicas: s.Replicas, Load: loader(load), LoadMany: manyLoader(load),
	})
	return operations{
		groupGet: func(ctx context.Context, ids []int) error {
			value, err := getWithoutCopy(ctx, g, keyName(ids[0]))
			return checkRow(ids[0], value, err)
		},
		groupGetMany: func(ctx context.Context, ids []int) error {
			keys := stringKeys.ofAll(ids)
			values, err := g.GetMany(ctx, keys)
			for i, key := range keys {
				err = checkRow(ids[i], values[key].Data, err)
			}
			return err
		},
		groupRemove: func(ctx context.Context, ids []int) error { return g.Remove(ctx, stringKeys.ofAll(ids)...) },
		groupSet: func(ctx context.Context, ids []int) error {
			return g.Set(ctx, keyName(ids[0]), node.Value{Data: []byte(rowValue(ids[0]))})
		},
	}, err
}

func loader[K, V any](load func(K) V) func(context.Context, K) (V, error) {
	return func(_ context.Context, key K) (V, error) { return load(key), nil }
}

func manyLoader[K comparable, V any](load func(K) V) func(context.Context, []K) (map[K]V, error) {
	return func(_ context.Context, keys []K) (map[K]V, error) {
		values := make(map[K]V, len(keys))
		for _, key := range keys {
			values[key] = load(key)
		}
		return values, nil
	}
}

func memoConfig[K comparable](keys rowKeys[K]) memo.Config[K, string] {
	load := func(key K) string { return loadRow(keys.id(key)) }
	return memo.Config[K, string]{Load: loader(load), LoadMany: manyLoader(load)}
}

func memoManyGetter[K comparable](c *memo.Cache[K, string], k rowKeys[K]) operation {
	return func(ctx context.Context, ids []int) error {
		keys := k.ofAll(ids)
		values, err := c.GetMany(ctx, keys)
		for i, key := range keys {
			err = checkRow(ids[i], values[key], err)
		}
		return err
	}
}

// dropInGetter gets rows from node/groupcache without peers.
func dropInGetter(maxBytes int64) operation {
	load := func(_ context.Context, key string, dest dropin.Sink) error {
		return dest.SetString(loadRow(idOfName(key)))
	}
	g := dropin.NewGroup(rowGroup, maxBytes, dropin.GetterFunc(load))
	return func(ctx context.Context, ids []int) error {
		var view dropin.ByteView
		err := g.Get(ctx, keyName(ids[0]), dropin.ByteViewSink(&view))
		return checkRow(ids[0], view.String(), err)
	}
}

// groupcacheOperations are those of golang/groupcache without peers.
func groupcacheOperations(maxBytes int64) operations {
	load := func(_ context.Context, key string, dest groupcache.Sink) error {
		return dest.SetString(loadRow(idOfName(key)))
	}
	g := groupcache.NewGroup(rowGroup, maxBytes, groupcache.GetterFunc(load))
	get := func(ctx context.Context, ids []int) error {
		var view groupcache.ByteView
		err := g.Get(ctx, keyName(ids[0]), groupcache.ByteViewSink(&view))
		return checkRow(ids[0], view.String(), err)
	}
	return operations{groupGet: get, dropInGet: get}
}

// otterOperations are those of a cache in one process, which has room for manyRows.
func otterOperations() operations {
	c := otter.Must(&otter.Options[int, string]{MaximumSize: 2 * manyRows})
	get := func(_ context.Context, ids []int) (err error) {
		for _, id := range ids {
			value, ok := c.GetIfPresent(id)
			if !ok {
				value = loadRow(id)
				c.Set(id, value)
			}
			err = checkRow(id, value, err)
		}
		return err
	}
	return operations{memoGet: get, memoGetMany: get}
}

// rueidisAsync is Redis with a replica that writes do not wait for.
const rueidisAsync = "rueidis-async"

// redisRows is the cache-aside pattern, without a client-side cache or a lock against stampedes.
type redisRows struct {
	rueidis.Client
	key func(id int) string
}

func redisOperations(s RowSetup) (operations, error) {
	client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: s.Servers, DisableCache: true})
	if err != nil {
		return nil, err
	}
	byID := redisRows{client, func(id int) string { return "row:" + strconv.Itoa(id) }}
	byUUID := redisRows{client, func(id int) string {
		text, _ := uuidOf(id).MarshalText() // it never fails
		return "row:" + string(text)
	}}
	all := operations{
		groupGetMany: byID.getMany, groupRemove: byID.remove, groupSet: byID.set,
		memoGet: byID.get, memoGetMany: byID.getMany, memoGetUUIDs: byUUID.getMany, memoRemove: byID.remove,
	}
	if s.Replicas < 2 {
		return all, nil
	}
	if s.Client != rueidisAsync {
		all[groupSet] = byID.setAndWait
	}
	return all, await(func() error { return byID.setAndWait(context.Background(), []int{0}) })
}

func (r redisRows) keys(ids []int) []string { return rowKeys[string]{of: r.key}.ofAll(ids) }

func (r redisRows) setCommand(key, value string) rueidis.Completed {
	return r.B().Set().Key(key).Value(value).Build()
}

func (r redisRows) get(ctx context.Context, ids []int) error {
	key := r.key(ids[0])
	value, err := r.Do(ctx, r.B().Get().Key(key).Build()).ToString()
	if rueidis.IsRedisNil(err) {
		value = loadRow(ids[0])
		err = r.Do(ctx, r.setCommand(key, value)).Error()
	}
	return checkRow(ids[0], value, err)
}

func (r redisRows) getMany(ctx context.Context, ids []int) error {
	keys := r.keys(ids)
	replies, err := r.Do(ctx, r.B().Mget().Key(keys...).Build()).ToArray()
	if err != nil {
		return err
	}
	sets := make(rueidis.Commands, 0, len(ids))
	for i, id := range ids {
		value, err := replies[i].ToString()
		if rueidis.IsRedisNil(err) {
			value, err = loadRow(id), nil
			sets = append(sets, r.setCommand(keys[i], value))
		}
		if err := checkRow(id, value, err); err != nil {
			return err
		}
	}
	for _, reply := range r.DoMulti(ctx, sets...) {
		err = errors.Join(err, reply.Error())
	}
	return err
}

func (r redisRows) remove(ctx context.Context, ids []int) error {
	return r.Do(ctx, r.B().Del().Key(r.keys(ids)...).Build()).Error()
}

func (r redisRows) set(ctx context.Context, ids []int) error {
	return r.Do(ctx, r.setCommand(r.key(ids[0]), rowValue(ids[0]))).Error()
}

// setAndWait sends SET and WAIT in one pipeline.
func (r redisRows) setAndWait(ctx context.Context, ids []int) error {
	wait := r.B().Wait().Numreplicas(1).Timeout(10_000).Build()
	replies := r.DoMulti(ctx, r.setCommand(r.key(ids[0]), rowValue(ids[0])), wait)
	replicas, err := replies[1].AsInt64()
	if err == nil && replicas != 1 {
		err = fmt.Errorf("%d replicas have confirmed a write, want 1", replicas)
	}
	return errors.Join(replies[0].Error(), err)
}
