package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/bradfitz/gomemcache/memcache"
	"github.com/golang/groupcache"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/redis/rueidis"

	"github.com/p2pcache/p2pcache/node"
)

// client is what an App uses a cache through. A missing key and a conflict are no errors. No method
// keeps a value that it is given.
type client interface {
	// get returns nil if the key is missing.
	get(ctx context.Context, key string) ([]byte, error)
	set(ctx context.Context, key string, value []byte, ttl time.Duration) error
	add(ctx context.Context, key string, value []byte, ttl time.Duration) error
	remove(ctx context.Context, key string) error
	// swap gets a value, and replaces it unless it has changed since.
	swap(ctx context.Context, key string, value []byte, ttl time.Duration) (swapResult, error)
}

type swapResult struct {
	old     []byte // nil if the key is missing
	swapped bool
}

// except returns nil for some errors.
func except(err error, expected ...error) error {
	if err != nil && slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		return nil
	}
	return err
}

// nodeClient is an embedded node with a group without an origin. Like the other systems, it needs
// no secret: its network is loopback, or one that only the benchmark's processes reach.
type nodeClient struct {
	node  *node.Node
	group *node.Group
}

func newNodeClient(s Setup) (*nodeClient, error) {
	config := node.Config{Name: s.Name, Listen: s.IP + ":0", Gossip: s.IP + ":0", Insecure: true}
	setSecret(&config, s.Secret, s.Encrypt)
	n, err := node.New(config)
	if err != nil {
		return nil, err
	}
	g, err := n.NewGroup(remoteGroup, node.GroupConfig{MaxBytes: s.MemberBytes})
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return &nodeClient{n, g}, nil
}

func (c *nodeClient) get(ctx context.Context, key string) ([]byte, error) {
	value, err := getWithoutCopy(ctx, c.group, key)
	return value, except(err, node.ErrNotFound)
}

// stringGetter is a *node.Group. Baselines may lack the method, and their Get does not copy.
type stringGetter interface {
	GetString(ctx context.Context, key string) (string, error)
}

// getWithoutCopy returns the cache's own memory, as rueidis' AsBytes and groupcache's ByteViewSink
// do. It returns nil with an error.
func getWithoutCopy(ctx context.Context, g *node.Group, key string) ([]byte, error) {
	getter, ok := any(g).(stringGetter)
	if !ok {
		v, err := g.Get(ctx, key)
		return v.Data, err
	}
	value, err := getter.GetString(ctx, key)
	if err != nil {
		return nil, err
	}
	return unsafe.Slice(unsafe.StringData(value), len(value)), nil
}

func (c *nodeClient) set(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	return c.group.Set(ctx, key, node.Value{Data: value, TTL: ttl})
}

func (c *nodeClient) add(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	_, err := c.group.Update(ctx, key, node.Update{Op: node.Add, Data: value, TTL: ttl})
	return except(err, node.ErrExists)
}

func (c *nodeClient) remove(ctx context.Context, key string) error { return c.group.Remove(ctx, key) }

func (c *nodeClient) swap(ctx context.Context, key string, value []byte, ttl time.Duration) (swapResult, error) {
	old, err := c.group.GetItem(ctx, key)
	if err == nil {
		_, err = c.group.Update(ctx, key, node.Update{Op: node.Put, Data: value, TTL: ttl, CAS: old.CAS})
	}
	return swapResult{old.Data, err == nil}, except(err, node.ErrNotFound, node.ErrConflict)
}

// shardingClient speaks memcached's protocol, and picks a server by the key's hash.
type shardingClient struct{ *memcache.Client }

func itemOf(key string, value []byte, ttl time.Duration) *memcache.Item {
	return &memcache.Item{Key: key, Value: value, Expiration: int32(ttl.Seconds())}
}

func (c shardingClient) get(_ context.Context, key string) ([]byte, error) {
	item, err := c.Get(key)
	if err != nil {
		return nil, except(err, memcache.ErrCacheMiss)
	}
	return item.Value, nil
}

func (c shardingClient) set(_ context.Context, key string, value []byte, ttl time.Duration) error {
	return c.Set(itemOf(key, value, ttl))
}

func (c shardingClient) add(_ context.Context, key string, value []byte, ttl time.Duration) error {
	return except(c.Add(itemOf(key, value, ttl)), memcache.ErrNotStored)
}

func (c shardingClient) remove(_ context.Context, key string) error {
	return except(c.Delete(key), memcache.ErrCacheMiss)
}

func (c shardingClient) swap(_ context.Context, key string, value []byte, ttl time.Duration) (swapResult, error) {
	item, err := c.Get(key)
	if err != nil {
		return swapResult{}, except(err, memcache.ErrCacheMiss)
	}
	old := item.Value
	item.Value, item.Expiration = value, int32(ttl.Seconds())
	err = c.CompareAndSwap(item)
	return swapResult{old, err == nil}, except(err, memcache.ErrCASConflict, memcache.ErrCacheMiss)
}

// redisClient is Redis behind the client-side cache of rueidis, with the default settings.
type redisClient struct{ rueidis.Client }

// swapSource compares the stamps. Redis has no command for that before version 8.4.
const swapSource = `
if redis.call('GETRANGE', KEYS[1], 0, #ARGV[1] - 1) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2], 'EX', ARGV[3])
return 1`

var (
	swapScript        = rueidis.NewLuaScript(swapSource)
	goRedisSwapScript = goredis.NewScript(swapSource)
)

func (c redisClient) get(ctx context.Context, key string) ([]byte, error) {
	value, err := c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour).AsBytes()
	return value, except(err, rueidis.Nil)
}

func (c redisClient) set(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	return c.Do(ctx, c.B().Set().Key(key).Value(rueidis.BinaryString(value)).Ex(ttl).Build()).Error()
}

func (c redisClient) add(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	command := c.B().Set().Key(key).Value(rueidis.BinaryString(value)).Nx().Ex(ttl).Build()
	return except(c.Do(ctx, command).Error(), rueidis.Nil)
}

func (c redisClient) remove(ctx context.Context, key string) error {
	return c.Do(ctx, c.B().Del().Key(key).Build()).Error()
}

func (c redisClient) swap(ctx context.Context, key string, value []byte, ttl time.Duration) (swapResult, error) {
	old, err := c.get(ctx, key)
	if err != nil || len(old) < stampBytes {
		return swapResult{old: old}, err
	}
	args := []string{string(old[:stampBytes]), rueidis.BinaryString(value), strconv.Itoa(int(ttl.Seconds()))}
	swapped, err := swapScript.Exec(ctx, c.Client, []string{key}, args).AsBool()
	return swapResult{old, swapped}, err
}

const (
	goRedisPipelined = "go-redis-pipelined" // with automatic pipelining
	goRedisCSC       = "go-redis-csc"       // also with its client-side cache
)

// newGoRedis returns a client that has a client-side cache unless that is nil.
func newGoRedis(address string, cache *goredis.ClientSideCacheConfig) *goredis.Client {
	// By default the pool has 10 connections a core, for which many callers would queue.
	return goredis.NewClient(&goredis.Options{Addr: address, PoolSize: 64, Protocol: 3, ClientSideCacheConfig: cache})
}

// goRedisClient reads through the client-side cache of go-redis, and pipelines its writes. It
// cannot pipeline the reads too, because pipelines bypass that cache.
type goRedisClient struct{ cached, pipelined goredis.Cmdable }

func newGoRedisClient(address string) (goRedisClient, error) {
	logging.Disable() // it would log each invalidation that arrives together with a reply
	cached := newGoRedis(address, &goredis.ClientSideCacheConfig{MaxMemoryBytes: usualMemberBytes})
	pipelined, err := newGoRedis(address, nil).AutoPipeline()
	return goRedisClient{cached, pipelined}, err
}

func (c goRedisClient) get(ctx context.Context, key string) ([]byte, error) {
	value, err := c.cached.Get(ctx, key).Bytes()
	if err != nil {
		return nil, except(err, goredis.Nil)
	}
	return value, nil
}

func (c goRedisClient) set(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	return c.pipelined.Set(ctx, key, value, ttl).Err()
}

func (c goRedisClient) add(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	return c.pipelined.SetNX(ctx, key, value, ttl).Err()
}

func (c goRedisClient) remove(ctx context.Context, key string) error {
	return c.pipelined.Del(ctx, key).Err()
}

func (c goRedisClient) swap(ctx context.Context, key string, value []byte, ttl time.Duration) (swapResult, error) {
	old, err := c.get(ctx, key)
	if err != nil || len(old) < stampBytes {
		return swapResult{old: old}, err
	}
	swapped, err := goRedisSwapScript.Run(ctx, c.pipelined, []string{key}, old[:stampBytes], value, int(ttl.Seconds())).Bool()
	return swapResult{old, swapped}, err
}

// groupcacheClient can only get. It keeps all idle connections.
type groupcacheClient struct {
	client // nil: there are no writes
	url    string
	pool   *groupcache.HTTPPool
	group  *groupcache.Group
}

func newGroupcacheClient(s Setup, load func(i int) []byte) (*groupcacheClient, error) {
	listener, err := net.Listen("tcp", s.IP+":0")
	if err != nil {
		return nil, err
	}
	c := &groupcacheClient{url: "http://" + listener.Addr().String()}
	c.pool = groupcache.NewHTTPPoolOpts(c.url, &groupcache.HTTPPoolOptions{})
	tuned := &http.Transport{MaxIdleConnsPerHost: 1024, DisableCompression: true}
	c.pool.Transport = func(context.Context) http.RoundTripper { return tuned }
	getter := func(_ context.Context, key string, dest groupcache.Sink) error {
		i, err := strconv.ParseInt(strings.Split(key, ":")[1], 16, 0)
		if err != nil {
			return fmt.Errorf("key %s: %w", key, err)
		}
		return dest.SetBytes(load(int(i)))
	}
	c.group = groupcache.NewGroup(remoteGroup, s.MemberBytes, groupcache.GetterFunc(getter))
	go http.Serve(listener, c.pool) //nolint:gosec // until the process ends
	return c, nil
}

func (c *groupcacheClient) get(ctx context.Context, key string) ([]byte, error) {
	var view groupcache.ByteView
	if err := c.group.Get(ctx, key, groupcache.ByteViewSink(&view)); err != nil {
		return nil, err
	}
	var value viewBytes
	_, err := view.WriteTo(&value)
	return value, err
}

// viewBytes keeps the slice that a ByteView writes, so that groupcache pays for no copy either.
type viewBytes []byte

func (v *viewBytes) Write(b []byte) (int, error) {
	*v = b
	return len(b), nil
}
