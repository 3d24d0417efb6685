package integration_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// All keys, values and group names of a proxiedCluster contain a marker. Markers have only letters,
// so they are the same in a percent-encoded URL.
const (
	keyMarker   = "PrivateKey"
	valueMarker = "PrivateValue"
	groupMarker = "PrivateGroup"
)

var proxiedSecret = []byte("the secret of members behind proxies")

// piece is the unit in which a proxy forwards a stream. The first one is the HTTP header. Each
// further one is a TLS record or, if the connection is not encrypted, whatever has arrived.
type piece struct {
	data     []byte
	index    int
	toMember bool
	upgrade  bool // the connection began with a request for an upgrade
}

// alteration returns what a proxy forwards in place of a piece. It must not modify the piece.
type alteration func(piece) []byte

// proxiedConn is a connection through a proxy.
type proxiedConn struct {
	target             string // the address at which the member listens
	client, member     net.Conn
	upgrade, encrypted atomic.Bool
	closed             atomic.Bool
	sent, answered     logBuffer // as they have arrived at the proxy
}

func (c *proxiedConn) close() {
	c.client.Close()
	c.member.Close()
	c.closed.Store(true)
}

// proxies are the TCP proxies of a cluster. They record all traffic, and can alter it.
type proxies struct {
	dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	running sync.WaitGroup
	altered atomic.Int64 // counts pieces

	mu    sync.Mutex // guards following, and is held during alter
	alter alteration // nil if nothing is altered
	conns []*proxiedConn
}

// serve forwards the connections of l to target, until l is closed.
func (p *proxies) serve(l net.Listener, target string) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		p.running.Go(func() { p.connect(client, target) })
	}
}

func (p *proxies) connect(client net.Conn, target string) {
	member, err := p.dial(context.Background(), "tcp", target)
	if err != nil {
		client.Close()
		return
	}
	c := &proxiedConn{target: target, client: client, member: member}
	p.mu.Lock()
	p.conns = append(p.conns, c)
	p.mu.Unlock()
	p.running.Go(func() { p.forward(c, member, io.TeeReader(client, &c.sent)) })
	p.forward(c, client, io.TeeReader(member, &c.answered))
}

// forward copies one direction of a connection, and then closes both.
func (p *proxies) forward(c *proxiedConn, to net.Conn, from io.Reader) {
	defer c.close()
	in := bufio.NewReaderSize(from, 32<<10)
	toMember := to == c.member
	data, err := readHTTPHeader(in)
	if toMember {
		c.upgrade.Store(bytes.Contains(data, []byte("\r\nUpgrade: ")))
	} else {
		c.encrypted.Store(bytes.Contains(data, []byte(";tls=on")))
	}
	for index := 0; err == nil; index++ {
		forwarded := p.apply(piece{data: data, index: index, toMember: toMember, upgrade: c.upgrade.Load()})
		if _, err := to.Write(forwarded); err != nil {
			return
		}
		data, err = c.readPiece(in)
	}
}

func readHTTPHeader(in *bufio.Reader) (header []byte, err error) {
	for err == nil && !bytes.HasSuffix(header, []byte("\r\n\r\n")) {
		var line []byte
		line, err = in.ReadBytes('\n')
		header = append(header, line...)
	}
	return header, err
}

func (c *proxiedConn) readPiece(in *bufio.Reader) ([]byte, error) {
	if _, err := in.Peek(1); err != nil {
		return nil, err
	}
	size := in.Buffered()
	if c.encrypted.Load() {
		header, err := in.Peek(5) // type, version and length
		if err != nil {
			return nil, err
		}
		size = len(header) + int(binary.BigEndian.Uint16(header[3:]))
	}
	data := make([]byte, size)
	_, err := io.ReadFull(in, data)
	return data, err
}

func (p *proxies) apply(original piece) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.alter == nil {
		return original.data
	}
	data := p.alter(original)
	if !bytes.Equal(data, original.data) {
		p.altered.Add(1)
	}
	return data
}

// setAlteration also closes all connections, so that there are new upgrades.
func (p *proxies) setAlteration(alter alteration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.alter = alter
	p.altered.Store(0)
	for _, c := range p.conns {
		c.close()
	}
}

func (p *proxies) recorded() []*proxiedConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.conns)
}

// forget drops the recordings of closed connections.
func (p *proxies) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = slices.DeleteFunc(p.conns, func(c *proxiedConn) bool { return c.closed.Load() })
}

// count returns how often a text was on the wire.
func (p *proxies) count(text string) (count int) {
	for _, c := range p.recorded() {
		count += strings.Count(c.sent.String(), text) + strings.Count(c.answered.String(), text)
	}
	return count
}

// visible returns the markers that were on the wire.
func (p *proxies) visible() []string {
	return slices.DeleteFunc([]string{keyMarker, valueMarker, groupMarker}, func(marker string) bool { return p.count(marker) == 0 })
}

// proxiedCluster is a cluster with a secret. Each member advertises the address of its proxy.
type proxiedCluster struct {
	proxies
	t       *testing.T
	sim     *simulation // nil on the real loopback interface
	static  bool
	setting node.Encryption // of the first members
	dir     string
	members []*proxiedMember
}

type proxiedMember struct {
	*node.Node
	name  string
	log   *logBuffer
	proxy net.Listener

	// single and replicated have no origin. The origin of loaded has markedValue for each key.
	single, replicated, loaded *node.Group
}

// proxiedSetup describes a proxiedCluster.
type proxiedSetup struct {
	setting  node.Encryption
	static   bool // a static list replaces gossip
	loopback bool // real TCP replaces the simulated network
}

func (s proxiedSetup) String() string {
	membership := map[bool]string{false: "gossip", true: "static"}[s.static]
	network := map[bool]string{false: "simulated", true: "loopback"}[s.loopback]
	return fmt.Sprint(s.setting, ",", membership, ",", network)
}

// run runs a subtest with a cluster of some members.
func (s proxiedSetup) run(t *testing.T, size int, test func(*testing.T, *proxiedCluster)) {
	t.Helper()
	start := func(t *testing.T, sim *simulation) {
		c := newProxiedCluster(t, sim, s)
		for i := range size {
			c.add(fmt.Sprint("m", i), s.setting)
		}
		test(t, c)
	}
	t.Run(s.String(), func(t *testing.T) {
		t.Parallel()
		if s.loopback {
			start(t, nil)
			return
		}
		simulate(t, func(t *testing.T, sim simulation) { start(t, &sim) })
	})
}

func newProxiedCluster(t *testing.T, sim *simulation, s proxiedSetup) *proxiedCluster {
	c := &proxiedCluster{t: t, sim: sim, static: s.static, setting: s.setting, dir: t.TempDir()}
	c.dial = new(net.Dialer).DialContext
	if sim != nil {
		c.dial = sim.dial
	}
	t.Cleanup(func() {
		c.setAlteration(nil)
		c.running.Wait()
	})
	return c
}

func (c *proxiedCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("%.500v", err)
	}
}

func (c *proxiedCluster) listen() net.Listener {
	if c.sim != nil {
		return c.sim.listen()
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	c.check(err)
	return l
}

// add starts a member behind a proxy, and waits until it is part of the cluster.
func (c *proxiedCluster) add(name string, setting node.Encryption, edit ...func(*node.Config)) *proxiedMember {
	c.t.Helper()
	m := &proxiedMember{name: name, log: new(logBuffer), proxy: c.listen()}
	cfg := node.Config{
		Listener: c.listen(), Advertise: m.proxy.Addr().String(), Secret: proxiedSecret, Encryption: setting,
		Logger: zerolog.New(m.log).Level(zerolog.InfoLevel), Fallback: http.HandlerFunc(serveMarkedPage),
	}
	if !c.static {
		cfg.Name = name
		cfg.Gossip = "127.0.0.1:0"
		cfg.SnapshotDir = filepath.Join(c.dir, name)
	}
	if c.sim != nil {
		c.sim.over(0, &cfg)
	}
	for _, f := range edit {
		f(&cfg)
	}
	if cfg.Advertise != m.proxy.Addr().String() { // it takes over the address of an earlier member
		m.proxy.Close()
		m.proxy = c.sim.listenAt(cfg.Advertise)
	}
	c.running.Go(func() { c.serve(m.proxy, cfg.Listener.Addr().String()) })
	c.t.Cleanup(func() { m.proxy.Close() })
	var err error
	m.Node, err = node.New(cfg)
	c.check(err)
	c.t.Cleanup(func() { m.Close() })
	group := func(name string, cfg node.GroupConfig) *node.Group {
		cfg.MaxKeyBytes = 32 << 10
		return newGroup(c.t, m.Node, groupMarker+name, cfg)
	}
	m.single = group("Single", node.GroupConfig{HotTTL: -1})
	m.replicated = group("Replicated", node.GroupConfig{Replicas: 2})
	m.loaded = group("Loaded", node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
		return markedValue(key, smallValue), nil
	}})
	if !c.static && len(c.members) > 0 {
		join(c.t, m.Node, c.members[0].Node)
	}
	c.members = append(c.members, m)
	c.agree()
	return m
}

func serveMarkedPage(w http.ResponseWriter, r *http.Request) {
	w.Write(markedValue(r.URL.Query().Get("key"), smallValue).Data)
}

// agree waits until the members agree on the ring.
func (c *proxiedCluster) agree() {
	c.t.Helper()
	var nodes []*node.Node
	var urls []string
	for _, m := range c.members {
		nodes = append(nodes, m.Node)
		urls = append(urls, "http://"+m.Self().HTTPAddr)
	}
	if c.static {
		for _, n := range nodes {
			c.check(n.SetPeers(urls...))
		}
	}
	nodetest.WaitAgreed(c.t, nodes...)
}

// leave has members leave at the same time.
func (c *proxiedCluster) leave(leaving ...*proxiedMember) {
	c.t.Helper()
	c.members = slices.DeleteFunc(slices.Clone(c.members), func(m *proxiedMember) bool { return slices.Contains(leaving, m) })
	inParallel(leaving, func(m *proxiedMember) {
		if err := m.Leave(c.t.Context()); err != nil {
			c.t.Errorf("%s: %v", m.name, err)
		}
		m.proxy.Close()
	})
	if len(c.members) > 0 {
		c.agree()
	}
}

// client returns a client with the secret, which connects through the proxy of a member.
func (c *proxiedCluster) client(m *proxiedMember, setting node.Encryption) *node.Client {
	c.t.Helper()
	cfg := node.ClientConfig{Server: m.Self().HTTPAddr, Secret: proxiedSecret, Encryption: setting}
	clientMachineOf(&cfg).Dial = c.dial
	client, err := node.NewClient(cfg)
	c.check(err)
	c.t.Cleanup(client.Close)
	return client
}

// wantNothingVisible fails if a marker was on the wire.
func (c *proxiedCluster) wantNothingVisible() {
	c.t.Helper()
	if visible := c.visible(); len(visible) > 0 {
		c.t.Errorf("the proxies have seen %q", visible)
	}
}

// hasLogged reports whether the member has logged a message that names another member.
func (m *proxiedMember) hasLogged(message string, about *proxiedMember) bool {
	for line := range strings.Lines(m.log.String()) {
		if strings.Contains(line, message) && strings.Contains(line, fmt.Sprintf(`"member":%q`, about.Self().Name)) {
			return true
		}
	}
	return false
}

// Sizes in bytes. A small value is still longer than any record of a TLS handshake. Large values
// use connections of their own, and long keys do not fit in a frame.
const (
	smallValue = 4 << 10
	largeValue = 1 << 20
	longKey    = 17 << 10
)

// markedValue returns the only value of that size that tests store for a key.
func markedValue(key string, size int) node.Value {
	unit := fmt.Sprintf("%s of %.40s;", valueMarker, strings.ReplaceAll(key, keyMarker, ""))
	return node.Value{Data: bytes.Repeat([]byte(unit), size/len(unit)+1)[:size]}
}

// markedKeys numbers the keys, so that each is new.
var markedKeys atomic.Int64

// newKey returns a key with some padding. The member owns it in the group, unless it is not on its
// own ring.
func (m *proxiedMember) newKey(g *node.Group, padding int) (key string) {
	for range 100 {
		key = fmt.Sprintf("%s/ü %d?%s", keyMarker, markedKeys.Add(1), strings.Repeat("k", padding))
		if owners := m.Owners(g.Name(), key, 1); len(owners) > 0 && owners[0].Name == m.Self().Name {
			break
		}
	}
	return key
}

// setAndGet stores the marked value of a key and reads it back. A wrong value fails the test.
func (c *proxiedCluster) setAndGet(g getSetter, key string, size int, within time.Duration) error {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), within)
	defer cancel()
	want := markedValue(key, size)
	if err := g.Set(ctx, key, want); err != nil {
		return fmt.Errorf("set: %w", err)
	}
	got, err := g.Get(ctx, key)
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	if !bytes.Equal(got.Data, want.Data) {
		c.t.Errorf("Get(%.40q) returns an altered value", key)
	}
	return nil
}

// getSetter is a *node.Group or a clientGroup.
type getSetter interface {
	Get(ctx context.Context, key string) (node.Value, error)
	Set(ctx context.Context, key string, v node.Value) error
}

// clientGroup is one group, as a client uses it.
type clientGroup struct {
	client *node.Client
	name   string
}

func (g clientGroup) Get(ctx context.Context, key string) (node.Value, error) {
	return g.client.Get(ctx, g.name, key)
}

func (g clientGroup) Set(ctx context.Context, key string, v node.Value) error {
	return g.client.Set(ctx, g.name, key, v)
}

// requestShape stands for one of the three kinds of connection.
type requestShape struct{ keyPadding, valueBytes int }

// requestShapes has the smallest request for each kind of connection.
var requestShapes = []requestShape{{0, smallValue}, {0, 40 << 10}, {longKey, smallValue}}
