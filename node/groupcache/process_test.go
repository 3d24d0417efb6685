package groupcache_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/groupcache"
)

// A process can have one pool, so each peer is a process of its own: this test's binary, which runs
// a program as people write them for groupcache.

// program says what a process does. It is passed on in the environment.
type program struct {
	Self   string   // its URL
	Peers  []string // for HTTPPool.Set
	Mount  string   // how it serves the pool, or the only path at which it does: see serve
	Sender string   // if set, HTTPPool.Transport adds it to requests, and others are refused
	Gossip bool     // find the peers by Join, and not by Set
	Seed   string   // the gossip address of a peer
	Token  string   // the pool's ClientToken, if it is mounted at a path of its own
	Secret string   // likewise its Secret

	NoOrigin    bool // its Getter fails
	NoCache     bool // its group has a size of 0
	Context     bool // set HTTPPool.Context
	Unencrypted bool // it has EncryptionOff
	Cuttable    bool // it has the page /cut, if it is mounted at a path of its own
}

const environment = "GROUPCACHE_PROGRAM"

func TestMain(m *testing.M) {
	if text := os.Getenv(environment); text != "" {
		var p program
		if err := json.Unmarshal([]byte(text), &p); err != nil {
			log.Fatal(err)
		}
		log.Fatal(p.run())
	}
	os.Exit(m.Run())
}

var errMissing = errors.New("missing")

// The loads of keys with "held " in them wait for the page /release.
var (
	released  = make(chan struct{})
	heldLoads atomic.Int64 // that have begun to wait
)

func holdIfAsked(key string) {
	if strings.Contains(key, "held ") {
		heldLoads.Add(1)
		<-released
	}
}

// run runs the program with the listener that it has inherited.
func (p program) run() error {
	listener, err := net.FileListener(os.NewFile(3, "listener"))
	if err != nil {
		return err
	}
	cacheBytes := int64(1 << 20)
	if p.NoCache {
		cacheBytes = 0
	}
	group := groupcache.NewGroup("letters", cacheBytes, groupcache.GetterFunc(func(_ context.Context, key string, dest groupcache.Sink) error {
		if key == "missing" || (p.NoOrigin && key != "key 0") {
			return errMissing
		}
		if path, ok := strings.CutPrefix(key, "file "); ok {
			path, _, _ = strings.Cut(path, "#")
			content, err := os.ReadFile(path)
			holdIfAsked(key)
			return errors.Join(err, dest.SetBytes(content))
		}
		holdIfAsked(key)
		if length, err := strconv.Atoi(key); err == nil {
			return dest.SetBytes(make([]byte, length))
		}
		return dest.SetString("<" + key + ">")
	}))
	var early string // a group may be used before there is a pool
	if err := group.Get(context.Background(), "key 0", groupcache.StringSink(&early)); err != nil {
		return err
	}
	pool, handler := p.serve()
	if p.Sender != "" {
		pool.Transport = func(context.Context) http.RoundTripper { return sender(p.Sender) }
	}
	if p.Context {
		pool.Context = (*http.Request).Context
	}
	if p.Seed != "" {
		err = pool.Node().Join(context.Background(), p.Seed)
	}
	if !p.Gossip {
		pool.Set(p.Peers...)
	}
	handlePages(pool, group)
	return errors.Join(err, http.Serve(listener, handler))
}

// handlePages registers the pages by which a test controls the program.
func handlePages(pool *groupcache.HTTPPool, group *groupcache.Group) {
	http.HandleFunc("/get", func(w http.ResponseWriter, r *http.Request) {
		var value string
		err := group.Get(r.Context(), r.FormValue("key"), groupcache.StringSink(&value))
		if err != nil {
			value = fmt.Sprint("missing: ", err == errMissing)
		}
		io.WriteString(w, value)
	})
	http.HandleFunc("/remove", func(w http.ResponseWriter, r *http.Request) {
		g, _ := pool.Node().Group(group.Name())
		fmt.Fprint(w, g.Remove(r.Context(), r.FormValue("key")))
	})
	http.HandleFunc("/put", func(w http.ResponseWriter, r *http.Request) {
		g, _ := pool.Node().Group(group.Name())
		_, err := g.Update(r.Context(), r.FormValue("key"), node.Update{Op: node.Put, Data: []byte("put")})
		fmt.Fprint(w, err)
	})
	http.HandleFunc("/purge", func(w http.ResponseWriter, r *http.Request) {
		g, _ := pool.Node().Group(group.Name())
		fmt.Fprint(w, g.Purge(r.Context()))
	})
	http.HandleFunc("/write", func(w http.ResponseWriter, r *http.Request) {
		g, _ := pool.Node().Group(group.Name())
		json.NewEncoder(w).Encode(writesThatSucceed(r.Context(), g))
	})
	http.HandleFunc("/owns", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, pool.Node().Owners(group.Name(), r.FormValue("key"), 1)[0].Name == pool.Node().Self().Name)
	})
	http.HandleFunc("/release", func(http.ResponseWriter, *http.Request) { close(released) })
	http.HandleFunc("/set", func(_ http.ResponseWriter, r *http.Request) { pool.Set(r.URL.Query()["peer"]...) })
	http.HandleFunc("/leave", func(_ http.ResponseWriter, r *http.Request) {
		if err := pool.Node().Leave(r.Context()); err != nil {
			log.Print(err)
		}
	})
	http.HandleFunc("/state", func(w http.ResponseWriter, _ *http.Request) {
		group.CacheStats(groupcache.MainCache) // brings Stats up to date
		json.NewEncoder(w).Encode(state{group.Stats, group.CacheStats(groupcache.HotCache), pool.Node().Stats(), pool.Node().Self().GossipAddr,
			hook.Of(pool.Node()).View(), heldLoads.Load()})
	})
}

// writesThatSucceed makes each kind of write, for keys of all owners.
func writesThatSucceed(ctx context.Context, g *node.Group) (names []string) {
	errs := map[string]error{"Purge": g.Purge(ctx), "RemovePrefix": g.RemovePrefix(ctx, "key")}
	for _, key := range strings.Split("abcdefghijkl", "") {
		errs["Remove "+key] = g.Remove(ctx, key)
		errs["Set "+key] = g.Set(ctx, key, node.Value{})
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // an update waits while the rings differ
	defer cancel()
	_, errs["Update"] = g.Update(ctx, "a", node.Update{Op: node.Put})
	for name, err := range errs {
		if err == nil {
			names = append(names, name)
		}
	}
	return names
}

// state is what a process tells of itself.
type state struct {
	Stats  groupcache.Stats
	Hot    groupcache.CacheStats
	Node   node.Stats
	Gossip string
	View   hook.View
	Held   int64 // see heldLoads
}

// serve makes the pool, and returns what serves it beside the program's own pages.
func (p program) serve() (*groupcache.HTTPPool, http.Handler) {
	if p.Mount == "default" {
		return groupcache.NewHTTPPool(p.Self), nil
	}
	if p.Mount == "twice" {
		pool := groupcache.NewHTTPPool(p.Self)
		http.Handle("/_groupcache/", pool)
		return pool, nil
	}
	if router, ok := routers[p.Mount]; ok {
		return router(p.Self)
	}
	options := &groupcache.HTTPPoolOptions{BasePath: p.Mount}
	if p.Gossip {
		options.Node = node.Config{Gossip: "127.0.0.1:0", GossipProfile: node.GossipLocal()}
	}
	if p.Unencrypted {
		options.Node.Encryption = node.EncryptionOff
	}
	if p.Cuttable {
		useCuttableNetwork(&options.Node)
	}
	options.Node.ClientToken = p.Token
	if p.Secret != "" {
		options.Node.Secret = []byte(p.Secret)
	}
	pool := groupcache.NewHTTPPoolOpts(p.Self, options)
	mux := http.NewServeMux()
	mux.Handle("/", http.DefaultServeMux)
	mux.Handle(p.Mount, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Sender") != p.Sender {
			http.Error(w, "who are you?", http.StatusForbidden)
			return
		}
		pool.ServeHTTP(w, r)
	}))
	return pool, mux
}

// sender adds the name of the sender to requests.
type sender string

// RoundTrip implements http.RoundTripper.
func (s sender) RoundTrip(r *http.Request) (*http.Response, error) {
	r.Header.Set("Sender", string(s))
	return http.DefaultTransport.RoundTrip(r)
}

// process is a running program.
type process struct {
	url string
	cmd *exec.Cmd
}

// listen returns listeners for so many processes, and their URLs.
func listen(t *testing.T, n int) (listeners []*os.File, urls []string) {
	t.Helper()
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		file, err := l.(*net.TCPListener).File()
		if err != nil {
			t.Fatal(err)
		}
		l.Close() // the file stays open
		t.Cleanup(func() { file.Close() })
		listeners, urls = append(listeners, file), append(urls, "http://"+l.Addr().String())
	}
	return listeners, urls
}

// start runs a program, and waits until it answers.
func start(t *testing.T, listener *os.File, p program) *process {
	t.Helper()
	return startAt(t, listener, p.Self, p)
}

// startAt is start for a program that the test reaches at another URL than its peers do.
func startAt(t *testing.T, listener *os.File, url string, p program) *process {
	t.Helper()
	text, err := json.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), environment+"="+string(text))
	cmd.ExtraFiles, cmd.Stderr = []*os.File{listener}, os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	started := &process{url, cmd}
	t.Cleanup(started.kill)
	listener.Close() // connections are refused once the process is gone
	started.state(t)
	return started
}

// startAll runs the same program so many times.
func startAll(t *testing.T, n int, p program) []*process {
	t.Helper()
	listeners, urls := listen(t, n)
	var all []*process
	for i, l := range listeners {
		p.Self, p.Peers = urls[i], urls
		all = append(all, start(t, l, p))
	}
	return all
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

func (p *process) page(t *testing.T, path string) string {
	t.Helper()
	reply, err := http.Get(p.url + path)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s %q, %v", path, reply.Status, text, err)
	}
	return string(text)
}

func (p *process) state(t *testing.T) (s state) {
	t.Helper()
	if err := json.NewDecoder(strings.NewReader(p.page(t, "/state"))).Decode(&s); err != nil {
		t.Fatal(err)
	}
	return s
}

func (p *process) node(t *testing.T) node.Stats { return p.state(t).Node }

// get gets a key, and checks the value.
func (p *process) get(t *testing.T, key string) {
	t.Helper()
	if got, want := p.page(t, "/get?key="+url.QueryEscape(key)), "<"+key+">"; got != want {
		t.Errorf("%s got %q of key %q", p.url, got, key)
	}
}

// waitForRing waits until two nodes that gossip have one ring, and store what they load.
func waitForRing(t *testing.T, stats ...func(*testing.T) node.Stats) {
	t.Helper()
	for {
		a, b := stats[0](t), stats[1](t)
		if a.Members == 2 && a.RingHash == b.RingHash && a.Settled && b.Settled {
			return
		}
	}
}
