package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/p2pcache/p2pcache/scripts/internal/procs"
)

const (
	remoteGroup  = "remote"
	startTimeout = time.Minute
	maxLength    = 1 << 30 // of a value, in bytes
)

// system is a cache in a process of its own that another process gets values from.
type system struct {
	name    string
	address string // of the server
	pid     int    // of its process
	// store makes the server hold a value. If it is nil, the server loads values by itself.
	store func(ctx context.Context, key string, value []byte) error
	// set is the write that BenchmarkRemoteSet measures; nil: the system takes no part.
	set func(ctx context.Context, key string, value []byte) error
	// holds tells whether a key is the server's; nil: all are.
	holds func(key string) bool
	// get returns the length of a value, and getMany the sum of the lengths of many.
	get     func(ctx context.Context, key string) (int, error)
	getMany func(ctx context.Context, keys []string) (int, error)
}

var (
	spawner = procs.NewSpawner()
	started []*exec.Cmd
)

// ballast stands for the data of a program that uses a cache. Without it, the garbage collector
// runs every few milliseconds, and least often for the client that happens to have the largest
// buffers.
var ballast []byte

// startSystems starts the servers once in a process.
var startSystems = sync.OnceValues(func() ([]system, error) {
	ballast = make([]byte, *heapFlag<<20)
	var all []system
	for _, s := range []struct {
		names []string
		start func() ([]system, error)
	}{
		{[]string{p2pcache}, startNode},
		{[]string{"groupcache"}, startGroupcache},
		{[]string{"rueidis", "go-redis", goRedisPipelined}, startRedis},
		{[]string{"memcached"}, startMemcached},
	} {
		if !slices.ContainsFunc(s.names, takesPart) {
			continue
		}
		systems, err := s.start()
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", s.names[0], err)
		}
		all = append(all, systems...)
	}
	return slices.DeleteFunc(all, func(s system) bool { return !takesPart(s.name) }), nil
})

func systems(t testing.TB) []system {
	t.Helper()
	all, err := startSystems()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func stopSystems() { stopSystemsAfter(0) }

// stopSystemsAfter stops all processes but the first n.
func stopSystemsAfter(n int) {
	for _, cmd := range started[n:] {
		cmd.Process.Kill() // it may have ended already
		cmd.Wait()
	}
	started = started[:n]
}

func start(cmd *exec.Cmd) error {
	cmd.Stderr = os.Stderr
	if err := spawner.Start(cmd); err != nil {
		return err
	}
	started = append(started, cmd)
	return nil
}

// startPair starts a peer in a process of its own that holds all values, and one here that holds
// none.
func startPair(kind string) (here peer, pid int, err error) {
	if here, err = newPeer(kind, peerConfig{group: remoteGroup, load: valueOf}); err != nil {
		return nil, 0, err
	}
	there, err := startSelf(kind, here.address())
	if err != nil {
		return nil, 0, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	return here, there.pid, here.join(ctx, there.address)
}

// child is this program in another process.
type child struct {
	address string // its first line of output
	pid     int

	io.Reader      // its further output
	io.WriteCloser // its input; it serves until that ends
}

// startSelf starts this program as a server of a kind: see serve.
func startSelf(kind, join string) (child, error) { return startBuild(os.Args[0], kind, join) }

// startBuild is startSelf for any build of this program.
func startBuild(program, kind, join string) (child, error) {
	cmd := exec.Command(program, "-ttl", ttlFlag.String(), "-heap", fmt.Sprint(*heapFlag))
	cmd.Env = append(os.Environ(), serveVar+"="+kind, joinVar+"="+join)
	in, err := cmd.StdinPipe()
	if err != nil {
		return child{}, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return child{}, err
	}
	if err := start(cmd); err != nil {
		return child{}, err
	}
	lines := bufio.NewReader(out)
	address, err := lines.ReadString('\n')
	if err != nil {
		return child{}, fmt.Errorf("the server ended early: %w", err)
	}
	return child{strings.TrimSpace(address), cmd.Process.Pid, lines, in}, nil
}

func startNode() ([]system, error) {
	p, pid, err := startPair(p2pcache)
	if err != nil {
		return nil, err
	}
	remote := func(key string) bool { return !p.owns(key) }
	set := p.(nodePeer).set
	return []system{{name: p2pcache, pid: pid, holds: remote, set: set, get: p.get, getMany: p.getMany}}, nil
}

func startGroupcache() ([]system, error) {
	p, pid, err := startPair("groupcache")
	if err != nil {
		return nil, err
	}
	remote := func(key string) bool { return !p.owns(key) }
	return []system{{name: "groupcache", pid: pid, holds: remote, get: p.get, getMany: p.getMany}}, nil
}

func redisArgs(ip, port string) []string {
	return []string{"--port", port, "--bind", ip, "--save", "", "--appendonly", "no", "--loglevel", "warning"}
}

func startRedis() ([]system, error) {
	address, pid, err := startServer("redis-server", func(port string) []string { return redisArgs("127.0.0.1", port) })
	if err != nil {
		return nil, err
	}
	r, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}, DisableCache: true})
	if err != nil {
		return nil, err
	}
	g := newGoRedis(address, nil)
	pipelined, err := g.AutoPipeline()
	if err != nil {
		return nil, err
	}
	store := func(ctx context.Context, key string, value []byte) error { return g.Set(ctx, key, value, 0).Err() }
	viaGoRedis := func(name string, client goredis.Cmdable) system {
		return system{
			name: name, pid: pid, store: store,
			get: func(ctx context.Context, key string) (int, error) {
				value, err := client.Get(ctx, key).Bytes()
				return len(value), err
			},
			getMany: func(ctx context.Context, keys []string) (int, error) {
				values, err := client.MGet(ctx, keys...).Result()
				sum := 0
				for _, value := range values {
					text, _ := value.(string) // a missing value makes the sum too small
					sum += len(text)
				}
				return sum, err
			},
		}
	}
	return []system{
		{
			name: "rueidis", address: address, pid: pid, store: store,
			set: func(ctx context.Context, key string, value []byte) error {
				return r.Do(ctx, r.B().Set().Key(key).Value(rueidis.BinaryString(value)).Build()).Error()
			},
			get: func(ctx context.Context, key string) (int, error) {
				value, err := r.Do(ctx, r.B().Get().Key(key).Build()).AsBytes()
				return len(value), err
			},
			getMany: func(ctx context.Context, keys []string) (int, error) {
				values, err := r.Do(ctx, r.B().Mget().Key(keys...).Build()).AsStrSlice()
				return lengths(values), err
			},
		},
		viaGoRedis("go-redis", g),
		viaGoRedis(goRedisPipelined, pipelined),
	}, nil
}

func lengths(values []string) (sum int) {
	for _, value := range values {
		sum += len(value)
	}
	return sum
}

func memcachedArgs(ip, port string) []string {
	args := []string{"-l", ip, "-p", port, "-U", "0", "-m", "2048", "-I", "2m", "-c", "2048", "-t", "2"}
	if u, err := user.Current(); err == nil && u.Uid == "0" {
		args = append(args, "-u", "root") // it does not start as root unless it is told to
	}
	return args
}

func startMemcached() ([]system, error) {
	address, pid, err := startServer("memcached", func(port string) []string { return memcachedArgs("127.0.0.1", port) })
	if err != nil {
		return nil, err
	}
	return []system{memcachedProtocol("memcached", address, pid)}, nil
}

// memcachedProtocol is a server that memcached's clients use.
func memcachedProtocol(name, address string, pid int) system {
	c := newMemcachedClient(address)
	return system{
		name: name, address: address, pid: pid,
		store: func(_ context.Context, key string, value []byte) error {
			return c.Set(&memcache.Item{Key: key, Value: value})
		},
		get: func(_ context.Context, key string) (int, error) {
			item, err := c.Get(key)
			if err != nil {
				return 0, err
			}
			return len(item.Value), nil
		},
		getMany: func(_ context.Context, keys []string) (int, error) {
			items, err := c.GetMulti(keys)
			sum := 0
			for _, item := range items {
				sum += len(item.Value)
			}
			return sum, err
		},
	}
}

// newMemcachedClient returns a client that spreads the keys over some servers by their hashes.
func newMemcachedClient(addresses ...string) *memcache.Client {
	c := memcache.New(addresses...)
	c.MaxIdleConns, c.Timeout = 1024, 10*time.Second // more connections than there are callers
	return c
}

// startServer starts a program that listens on a free port of loopback, and waits until it does.
func startServer(program string, args func(port string) []string) (address string, pid int, err error) {
	port, err := freePort()
	if err != nil {
		return "", 0, err
	}
	cmd := exec.Command(program, args(port)...)
	if err := start(cmd); err != nil {
		return "", 0, err
	}
	address = "127.0.0.1:" + port
	for end := time.Now().Add(startTimeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if conn, err := net.Dial("tcp", address); err == nil {
			return address, cmd.Process.Pid, conn.Close()
		}
	}
	return "", 0, fmt.Errorf("%s does not listen on %s", program, address)
}

// freePort returns a port below those that systems give to outgoing connections, one of which could
// take it before it is used.
func freePort() (string, error) {
	for range 1000 {
		port := strconv.Itoa(20_000 + rand.IntN(10_000))
		if l, err := net.Listen("tcp", "127.0.0.1:"+port); err == nil {
			return port, l.Close()
		}
	}
	return "", errors.New("no port is free")
}

// remoteKey names a value of a length.
func remoteKey(length, number int) string { return strconv.Itoa(length) + ":" + strconv.Itoa(number) }

// lengthOf returns the length that a remoteKey names.
func lengthOf(key string) (int, error) {
	digits, _, _ := strings.Cut(key, ":")
	length, err := strconv.Atoi(digits)
	if err != nil || length < 0 || length > maxLength {
		return 0, fmt.Errorf("key %q names no length", key)
	}
	return length, nil
}

// valueOf returns the value that a remoteKey names: always the same bytes, which no compression
// makes shorter.
func valueOf(key string) ([]byte, error) {
	length, err := lengthOf(key)
	if err != nil {
		return nil, err
	}
	h := fnv.New64a()
	io.WriteString(h, key)
	var seed [32]byte
	copy(seed[:], strconv.FormatUint(h.Sum64(), 16))
	value := make([]byte, length)
	rand.NewChaCha8(seed).Read(value)
	return value, nil
}

// fill makes the server hold values of a length, and returns their keys.
func (s system) fill(t testing.TB, length, count int) []string {
	t.Helper()
	return s.fillWith(t, count, func(int) int { return length })
}

// fillWith is fill for values of different lengths.
func (s system) fillWith(t testing.TB, count int, lengthAt func(i int) int) []string {
	t.Helper()
	ctx := context.Background()
	keys := make([]string, 0, count)
	for i := 0; len(keys) < count; i++ {
		length := lengthAt(len(keys))
		key := remoteKey(length, i)
		if s.holds != nil && !s.holds(key) {
			continue
		}
		keys = append(keys, key)
		if s.store != nil {
			value, err := valueOf(key)
			if err == nil {
				err = s.store(ctx, key, value)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if got, err := s.get(ctx, key); err != nil || got != length {
			t.Fatalf("%s: a value of %d bytes instead of %d, %v", s.name, got, length, err)
		}
	}
	return keys
}
