package bench

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/dustin/go-humanize"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const (
	smallLength = 100
	largeLength = 1 << 20
	manyKeys    = 100
)

// BenchmarkRemoteGet gets single values that another process on this machine holds. No caller keeps
// copies, and no two of them get one key at a time.
func BenchmarkRemoteGet(b *testing.B) {
	for size := range strings.SplitSeq(*sizesFlag, ",") {
		length, err := humanize.ParseBytes(size)
		if err != nil || length == 0 || length > maxLength {
			b.Fatalf("-sizes %s: %q is no length such as 100B or 10KiB", *sizesFlag, size)
		}
		count := min(64<<20/int(length), 8192)
		count = max(count, 2*slices.Max(callerCounts(b))) // each caller needs keys of its own
		for _, s := range systems(b) {
			b.Run("size="+size+"/peer="+s.name, func(b *testing.B) {
				keys := s.fill(b, int(length), count)
				for _, callers := range callerCounts(b) {
					b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) { s.measure(b, callers, s.getter(keys, int(length), callers)) })
				}
			})
		}
	}
}

// BenchmarkRemoteSet sets values of 100 B in another process. Nobody has copies of them, and no two
// callers set one key at a time.
func BenchmarkRemoteSet(b *testing.B) {
	for _, s := range systems(b) {
		if s.set == nil {
			continue
		}
		b.Run("peer="+s.name, func(b *testing.B) {
			keys := s.fill(b, 1, 4096) // with another length, so a Set that does nothing is noticed
			for _, callers := range callerCounts(b) {
				b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) {
					s.measure(b, callers, func(n int) func() error {
						next, value := inTurn(keys, n, callers), make([]byte, smallLength)
						return func() error { return s.set(context.Background(), next(), value) }
					})
					for _, key := range keys[:callers] {
						if err := check(s.get(b.Context(), key))(smallLength); err != nil {
							b.Fatal(err)
						}
					}
				})
			}
		})
	}
}

// BenchmarkRemoteGetMany gets 100 values of 100 B by one call. groupcache has no such request, so
// its keys are got one by one, all at once.
func BenchmarkRemoteGetMany(b *testing.B) {
	for _, s := range systems(b) {
		b.Run("peer="+s.name, func(b *testing.B) {
			keys := s.fill(b, smallLength, 32*manyKeys)
			for _, callers := range []int{1, 16} {
				b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) {
					s.measure(b, callers, s.manyGetter(keys, callers))
				})
			}
		})
	}
}

// BenchmarkRemoteGetBesideLarge gets values of 100 B with 16 callers while two others get values of
// 1 MiB without a pause.
func BenchmarkRemoteGetBesideLarge(b *testing.B) {
	const callers, streams = 16, 2
	for _, s := range systems(b) {
		b.Run("peer="+s.name, func(b *testing.B) {
			small, large := s.fill(b, smallLength, 8192), s.fill(b, largeLength, 256)
			b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) {
				stream := newLoad(b, streams, s.getter(large, largeLength, streams))
				l := s.newLoad(b, callers, s.getter(small, smallLength, callers))
				stream.warmUp()
				for range turns() {
					stream.during(func() { l.run() })
				}
				l.report()
				b.ReportMetric(float64(stream.calls.Load())*largeLength/1e6/stream.took.Seconds(), "stream-MB/s")
			})
		})
	}
}

// getter gives each caller keys of its own, in turn. If two got one key at a time, one of them
// could wait for the other's request and be spared its own.
func (s system) getter(keys []string, length, callers int) func(n int) func() error {
	return func(n int) func() error {
		next := inTurn(keys, n, callers)
		return func() error { return check(s.get(context.Background(), next()))(length) }
	}
}

// inTurn returns a function that returns the next key of caller n. No other caller gets that key.
func inTurn(keys []string, n, callers int) (next func() string) {
	return func() string {
		key := keys[n]
		if n += callers; n >= len(keys) {
			n %= callers
		}
		return key
	}
}

// manyGetter gives each caller batches of small values of its own, in turn.
func (s system) manyGetter(keys []string, callers int) func(n int) func() error {
	return func(n int) func() error {
		return func() error {
			batch := keys[n*manyKeys : (n+1)*manyKeys]
			n = (n + callers) % (len(keys) / manyKeys)
			return check(s.getMany(context.Background(), batch))(manyKeys * smallLength)
		}
	}
}

// check returns what tells whether a call got as many bytes as it should.
func check(got int, err error) func(want int) error {
	return func(want int) error {
		if err == nil && got != want {
			err = fmt.Errorf("%d bytes instead of %d", got, want)
		}
		return err
	}
}

// measure reports how long the calls of callers take.
func (s system) measure(b *testing.B, callers int, caller func(n int) func() error) {
	l := s.newLoad(b, callers, caller)
	for range turns() {
		l.run()
	}
	l.report()
}

// remoteLoad is a load whose calls go to a server, and are timed one by one.
type remoteLoad struct {
	load      *load
	system    system
	latencies []*hdrhistogram.Histogram // of each caller
	cpuTime   time.Duration             // of client and server
}

// newLoad returns a load that has warmed up.
func (s system) newLoad(b *testing.B, callers int, caller func(n int) func() error) *remoteLoad {
	l := &remoteLoad{system: s}
	l.load = newLoad(b, callers, func(n int) func() error {
		call, h := caller(n), hdrhistogram.New(1, int64(time.Minute), 2)
		l.latencies = append(l.latencies, h)
		return func() error {
			began := time.Now()
			if err := call(); err != nil {
				return err
			}
			return h.RecordValue(int64(time.Since(began)))
		}
	})
	l.load.warmUp()
	for _, h := range l.latencies {
		h.Reset()
	}
	return l
}

func (l *remoteLoad) run() {
	pids := []int{os.Getpid(), l.system.pid}
	before := exactCPUTime(l.load.b, pids)
	l.load.run()
	l.cpuTime += exactCPUTime(l.load.b, pids) - before
}

func (l *remoteLoad) report() {
	all := l.latencies[0]
	for _, h := range l.latencies[1:] {
		all.Merge(h)
	}
	l.load.report(float64(l.load.took), "ns/op")
	l.load.report(float64(l.cpuTime), "cpu-ns/op")
	l.load.b.ReportMetric(float64(all.ValueAtQuantile(99)), "p99-ns")
}

func TestSystemsGetWhatTheirServersHold(t *testing.T) {
	testenv.Program(t, "redis-server", "redis-server")
	testenv.Program(t, "memcached", "memcached")
	for _, s := range systems(t) {
		keys := s.fill(t, 1000, 8)
		if got, err := s.getMany(t.Context(), keys); err != nil || got != 1000*len(keys) {
			t.Errorf("%s got %d bytes of many keys, want %d, %v", s.name, got, 1000*len(keys), err)
		}
	}
}
