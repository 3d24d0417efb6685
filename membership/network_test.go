package membership_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/internal/gossiptest"
)

const (
	// floodStreams is how many streams the strangers hold. Each announces and sends up to vast
	// bytes.
	floodStreams = 300
	vast         = 16 << 20

	// sendPause leaves the members some processor time. The strangers still send 90 MiB a second.
	sendPause = 100 * time.Millisecond

	// liveLimit limits the live memory of the process: that of the strangers, of the members, and
	// what the members keep of the streams.
	liveLimit = 64 << 20

	// joinLimit is how long a member may take to join meanwhile, on a busy machine.
	joinLimit = time.Minute
)

// flood is what strangers send on each stream: a beginning, and then a part that is repeated, with
// a pause before each.
type flood struct {
	begins, part []byte // without a part, they are silent after begins
	pause        time.Duration
}

// onto keeps streams to addr open until ctx ends. If one is closed, it opens another.
func (f flood) onto(ctx context.Context, addr string) (wait func()) {
	var all sync.WaitGroup
	for range floodStreams {
		all.Go(func() {
			for ctx.Err() == nil {
				f.stream(ctx, addr)
				sleep(ctx, 200*time.Millisecond)
			}
		})
	}
	return all.Wait
}

// stream opens a stream, sends the flood, and returns when the stream is closed.
func (f flood) stream(ctx context.Context, addr string) {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, err = conn.Write(f.begins)
	for sent := 0; err == nil && len(f.part) > 0 && sent < vast; sent += len(f.part) {
		sleep(ctx, f.pause)
		_, err = conn.Write(f.part)
	}
	for err == nil {
		_, err = conn.Read(make([]byte, 512))
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// watchMemory measures the live memory of the process until ctx ends. It calls tooMuch if it
// exceeds liveLimit. most returns the maximum.
func watchMemory(ctx context.Context, tooMuch func()) (most func() uint64) {
	var highest atomic.Uint64
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
			runtime.GC()
			metrics.Read(live)
			highest.Store(max(highest.Load(), live[0].Value.Uint64()+live[1].Value.Uint64()))
			if highest.Load() > liveLimit {
				tooMuch()
			}
		}
	}()
	return func() uint64 { <-done; return highest.Load() }
}

// Strangers that hold more streams than allowed, and send whatever they like, must not take much
// memory or keep members out.
func TestStateExchangeSurvivesForeignFlood(t *testing.T) {
	block := make([]byte, 32<<10)
	node := gossiptest.Message(t, 0, map[string]any{"Name": strings.Repeat("n", 200), "Meta": block[:400]})[1:]
	for name, test := range testenv.Only(map[string]struct {
		key []byte
		flood
	}{
		"silent":                         {key(1), flood{}},
		"silent after the label":         {key(1), flood{begins: []byte(gossiptest.Label)}},
		"a byte now and then":            {key(1), flood{begins: gossiptest.EncryptedHead(vast), part: []byte{1}, pause: 50 * time.Millisecond}},
		"without the key":                {key(1), flood{begins: gossiptest.EncryptedHead(vast), part: block, pause: sendPause}},
		"after a head overheard":         {key(1), flood{begins: gossiptest.EncryptedStream(t, key(1), gossiptest.PushPull(t, 3, 0), vast), part: block, pause: sendPause}},
		"a tunnel":                       {key(1), flood{begins: []byte(gossiptest.Label + "\xf5\x0e127.0.0.1:7946")}},
		"no secret, silent":              {nil, flood{}},
		"no secret, silent after a head": {nil, flood{begins: append([]byte(gossiptest.Label), gossiptest.PushPull(t, 0, 9)...)}},
		"no secret, many members":        {nil, flood{begins: append([]byte(gossiptest.Label), gossiptest.PushPull(t, 32<<10, 0)...), part: bytes.Repeat(node, 50), pause: sendPause}},
		"no secret, much news at once":   {nil, flood{begins: append([]byte(gossiptest.Label), gossiptest.PushPull(t, 0, 2<<20)...)}},
	}, "after a head overheard", "no secret, many members") {
		t.Run(name, func(t *testing.T) { floodMembers(t, test.key, test.flood) })
	}
}

// floodMembers lets members join through one that strangers flood.
func floodMembers(t *testing.T, key []byte, f flood) {
	keyed := func(name string) membership.Config {
		cfg := steady(name)
		cfg.Key = key
		return cfg
	}
	all := startJoinedAs(t, keyed, "a", "b")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	most := watchMemory(ctx, cancel)
	wait := f.onto(ctx, all[0].Self().GossipAddr)
	eventually(t, "the strangers are turned away", func() bool {
		return ctx.Err() != nil || all[0].Stats().Dropped+all[0].Stats().Strangers > floodStreams
	})
	for i := range 3 {
		c := start(t, keyed(fmt.Sprint("c", i)))
		joined, stop := context.WithTimeout(ctx, joinLimit)
		for c.Join(joined, all[0].Self().GossipAddr) != nil && joined.Err() == nil {
		}
		if joined.Err() != nil && ctx.Err() == nil {
			t.Errorf("%s has not joined in %v", c.Self().Name, joinLimit)
		}
		stop()
		all = append(all, c)
	}
	cancel()
	wait()
	if most() > liveLimit {
		t.Errorf("%d MiB were live, want %d at most", most()>>20, liveLimit>>20)
	}
	t.Logf("%d MiB were live", most()>>20)
	agree(t, all...)
}
