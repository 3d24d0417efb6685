//go:build linux

package conformance_test

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

var (
	originsFlag = flag.String("origins", "", "the origins to test, or all")
	binaryFlag  = flag.String("binary", "", "the absolute path of p2pcache; if empty, it is built")
)

const (
	chunkBytes = 256 << 10
	// settleTime is how long a change may count as recent, for a server or for a member.
	settleTime = 3 * time.Second
	// waitTimeout limits every wait. It is long enough for a busy machine.
	waitTimeout = 2 * time.Minute
)

type size struct {
	name  string
	bytes int
}

var sizes = []size{
	{"small", 10_000},
	{"chunks", 2<<20 + 100_000}, // aria2c uses one connection below 2 MiB
	{"large", 8<<20 + 100_000},  // above objects.MaxWholeBytes
}

// A state is what has happened to an object when a client downloads it.
type state struct {
	name        string
	needsChunks bool // an object of one chunk cannot be in this state
	unpublished bool // run publishes the object itself
	run         func(*trial)
}

var states = []state{
	{name: "cold", run: func(c *trial) {
		c.wantDownload(c.first)
	}},
	{name: "warm", run: func(c *trial) {
		c.cache(0, len(c.first))
		c.origin.remove(c.t, c.key) // the reads of a folder cannot be counted
		before := c.origin.requests(c.key)
		c.wantDownload(c.first)
		if n := c.origin.requests(c.key) - before; n != 0 {
			c.t.Errorf("the origin got %d requests, want none", n)
		}
	}},
	{name: "partly-cached", needsChunks: true, run: func(c *trial) {
		c.cacheBeginning()
		c.cacheEnd()
		c.wantDownload(c.first)
	}},
	{name: "just-published", unpublished: true, run: func(c *trial) {
		c.origin.put(c.t, c.key, c.first, time.Now())
		c.wantDownload(c.first)
	}},
	{name: "replaced-warm", run: func(c *trial) {
		c.cache(0, len(c.first))
		c.replace()
		c.wantOneVersion()
	}},
	{name: "replaced-no-cache", run: func(c *trial) {
		c.cache(0, len(c.first))
		c.replace()
		time.Sleep(1100 * time.Millisecond) // a version is confirmed at most once a second
		c.wantDownload(c.second, "--header", "Cache-Control: no-cache")
	}},
	{name: "replaced-beginning-cached", needsChunks: true, run: func(c *trial) {
		c.cacheBeginning()
		c.replace()
		c.wantOneVersion()
	}},
	{name: "replaced-end-cached", needsChunks: true, run: func(c *trial) {
		c.cacheEnd()
		c.replace()
		c.wantOneVersion()
	}},
	{name: "replaced-meanwhile", needsChunks: true, run: func(c *trial) {
		c.wantNoMixedReply()
		c.wantOneVersion()
	}},
}

func TestClientsGetOnlyWhatTheOriginHad(t *testing.T) {
	if *originsFlag == "" {
		t.Skip("scripts/conformance.sh installs the servers and clients, and sets -origins")
	}
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin") // where Debian has the servers
	for _, c := range clients {
		testenv.Program(t, c.name, c.debianPackage)
	}
	binary := buildCommand(t)
	for _, name := range chosenOrigins(t) {
		t.Run(name, func(t *testing.T) {
			o := origins[name](t)
			runCases(t, o, startCluster(t, binary, o))
		})
	}
}

// runCases runs a subtest for each state, size and client. Each has an object of its own.
func runCases(t *testing.T, o *origin, members []string) {
	var settled time.Time
	for _, state := range states {
		for _, size := range sizes {
			if state.needsChunks && size.bytes <= chunkBytes {
				continue
			}
			for _, client := range clients {
				t.Run(state.name+"/"+size.name+"/"+client.name, func(t *testing.T) {
					c := newTrial(t, o, members, client, size)
					if !state.unpublished {
						o.put(t, c.key, c.first, time.Now().Add(-time.Hour))
						settled = time.Now().Add(settleTime)
					}
					t.Parallel() // returns when all objects are published
					time.Sleep(time.Until(settled))
					state.run(c)
				})
			}
		}
	}
}

// A trial is one case: one client downloads one object.
type trial struct {
	t      *testing.T
	origin *origin
	client client
	key    string
	urls   []string // of the object, at each member
	// The versions have the same size, so that no client can tell them apart by that.
	first, second []byte
}

func newTrial(t *testing.T, o *origin, members []string, client client, s size) *trial {
	c := &trial{t: t, origin: o, client: client, first: content(s), second: content(s)}
	c.key = strings.ReplaceAll(t.Name()[strings.Index(t.Name(), "/")+1:], "/", "_")
	for _, member := range members {
		c.urls = append(c.urls, member+"/_gocache/"+group+"/"+c.key)
	}
	return c
}

var (
	noise = sync.OnceValue(func() []byte {
		b := make([]byte, sizes[len(sizes)-1].bytes+1<<16)
		rand.NewChaCha8([32]byte{}).Read(b)
		return b
	})
	contents atomic.Uint32 // how many were made
)

// content returns bytes that differ in each part from those of other calls. They share memory.
func content(s size) []byte { return noise()[uint16(contents.Add(1)):][:s.bytes] }

func (c *trial) replace() { c.origin.put(c.t, c.key, c.second, time.Now()) }

func (c *trial) cacheBeginning() { c.cache(0, 2*chunkBytes) }

func (c *trial) cacheEnd() { c.cache(len(c.first)/3, len(c.first)) }

// cache reads a part of the first version. It asks another member than the client asks first.
func (c *trial) cache(from, to int) {
	c.t.Helper()
	request, _ := http.NewRequest(http.MethodGet, c.urls[1], nil)
	if to-from < len(c.first) {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", from, to-1))
	}
	reply, err := httpClient.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	defer reply.Body.Close()
	if got, err := io.ReadAll(reply.Body); err != nil || !bytes.Equal(got, c.first[from:to]) {
		c.t.Fatalf("caching bytes %d to %d: %s, error %v, %s", from, to, reply.Status, err, c.describe(got, from))
	}
}

// wantDownload requires that the client succeeds, with this version.
func (c *trial) wantDownload(want []byte, args ...string) {
	c.t.Helper()
	got, err := c.client.download(c.t, c.urls, args...)
	if err != nil {
		c.t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		c.t.Fatalf("success with %s; want %s", c.describe(got, 0), c.describe(want, 0))
	}
}

// wantOneVersion requires that the client gets either version. It may fail once, because a failure
// misleads nobody.
func (c *trial) wantOneVersion() {
	c.t.Helper()
	got, err := c.client.download(c.t, c.urls)
	if err != nil {
		c.t.Logf("first try: %v", err)
		got, err = c.client.download(c.t, c.urls)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	if !bytes.Equal(got, c.first) && !bytes.Equal(got, c.second) {
		c.t.Fatalf("success with a file that the origin never had: %s", c.describe(got, 0))
	}
}

// wantNoMixedReply replaces the object when the first reply has begun. The client's file may have
// both versions, as it may without a cache: wget and aria2c do not compare validators.
func (c *trial) wantNoMixedReply() {
	c.t.Helper()
	tap := startTap(c.t, c.urls[0], c.replace)
	_, err := c.client.download(c.t, []string{tap.url})
	replies := tap.stop()
	if len(replies) == 0 {
		c.t.Fatalf("no reply had a part of the object: %v", err)
	}
	for _, r := range replies {
		got := r.body.Bytes()
		c.t.Logf("reply from byte %d on: %s", r.offset, c.describe(got, r.offset))
		if !hasAt(c.first, got, r.offset) && !hasAt(c.second, got, r.offset) {
			c.t.Error("that reply is not of one version")
		}
	}
}

func hasAt(version, part []byte, offset int) bool {
	return offset <= len(version) && bytes.HasPrefix(version[offset:], part)
}

// describe tells how much of each version is in the bytes from an offset on.
func (c *trial) describe(got []byte, offset int) string {
	var first, second, neither int
	for len(got) > 0 {
		block := got[:min(len(got), 4096)]
		switch {
		case hasAt(c.first, block, offset):
			first += len(block)
		case hasAt(c.second, block, offset):
			second += len(block)
		default:
			neither += len(block)
		}
		got, offset = got[len(block):], offset+len(block)
	}
	return fmt.Sprintf("%d bytes of the first version, %d of the second and %d of neither", first, second, neither)
}
