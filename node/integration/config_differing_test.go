package integration_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// settings are those of one member. It has two groups with the same GroupConfig, but the second one
// never has an origin.
type settings struct {
	node.Config
	node.GroupConfig
	index int // of the member
}

// edit changes the settings of a member of a deploy.
type edit = func(d *deploy, s *settings)

var errOfOrigin = errors.New("an error of the origin")

var otherEncryptions = []node.Encryption{node.EncryptionRequired, node.EncryptionOff}

// mayDiffer has the fields that a rolling restart may change. The edit makes the new settings.
var mayDiffer = map[string]edit{
	"Name":               func(_ *deploy, s *settings) { s.Name += "-renamed" },
	"Zone":               func(_ *deploy, s *settings) { s.Zone = fmt.Sprint("zone", s.index%2) },
	"Weight":             func(_ *deploy, s *settings) { s.Weight = 5 },
	"MinMembers":         func(_ *deploy, s *settings) { s.MinMembers = 2 },
	"UncleanRecovery":    func(_ *deploy, s *settings) { s.MinMembers, s.UncleanRecovery = 2, true },
	"MaxMembers":         func(_ *deploy, s *settings) { s.MaxMembers = deployed },
	"AllowForeignHTTP":   func(_ *deploy, s *settings) { s.AllowForeignHTTP = true },
	"AcceptSecrets":      func(_ *deploy, s *settings) { s.AcceptSecrets = [][]byte{[]byte("the next secret")} },
	"Encryption":         func(_ *deploy, s *settings) { s.Encryption = otherEncryptions[s.index%2] },
	"ClientToken":        func(_ *deploy, s *settings) { s.ClientToken = fmt.Sprint("the token of member ", s.index) },
	"AcceptClientTokens": func(_ *deploy, s *settings) { s.ClientToken, s.AcceptClientTokens = "old", []string{"new"} },
	"RequireAuth":        func(_ *deploy, s *settings) { s.RequireAuth = true },
	"GroupcacheCompat":   func(_ *deploy, s *settings) { s.GroupcacheCompat = true },
	"BasePath":           func(_ *deploy, s *settings) { s.BasePath = fmt.Sprintf("/cache%d/", s.index) },
	"DrainTimeout":       func(_ *deploy, s *settings) { s.DrainTimeout = 5 * time.Second },
	"SnapshotDir":        func(_ *deploy, s *settings) { s.SnapshotDir = "" },
	"SnapshotMaxAge":     func(_ *deploy, s *settings) { s.SnapshotMaxAge = time.Millisecond },

	"MaxBytes":       func(_ *deploy, s *settings) { s.MaxBytes = 1 << 20 },
	"IgnoreOverhead": func(_ *deploy, s *settings) { s.IgnoreOverhead = true },
	"Load":           func(_ *deploy, s *settings) { s.Load = nil },
	"LoadMany":       func(d *deploy, s *settings) { s.Load, s.LoadMany = nil, d.loadMany },
	"MaxLoadKeys":    func(d *deploy, s *settings) { s.LoadMany, s.MaxLoadKeys = d.loadMany, 2 },
	"TTL":            func(_ *deploy, s *settings) { s.TTL = 0 },
	"Jitter":         func(_ *deploy, s *settings) { s.Jitter = time.Minute },
	"NegativeTTL":    func(_ *deploy, s *settings) { s.NegativeTTL = time.Hour },
	"StaleFor":       func(_ *deploy, s *settings) { s.StaleFor = time.Hour },
	"StaleIfError":   func(_ *deploy, s *settings) { s.StaleIfError = time.Hour },
	"SoftTimeout":    func(_ *deploy, s *settings) { s.StaleIfError, s.SoftTimeout = time.Hour, time.Millisecond },
	"OriginID":       func(_ *deploy, s *settings) { s.OriginID = "another" },
	"OriginLag":      func(_ *deploy, s *settings) { s.OriginLag = time.Second },
	"RefreshAhead":   func(_ *deploy, s *settings) { s.RefreshAhead = -1 },
	"HotTTL":         func(_ *deploy, s *settings) { s.HotTTL = -1 },
	"LoadTimeout":    func(_ *deploy, s *settings) { s.LoadTimeout = time.Second },
	"MaxLoadTime":    func(_ *deploy, s *settings) { s.MaxLoadTime = time.Hour },
	"MaxLoads":       func(_ *deploy, s *settings) { s.MaxLoads = 4 },
	"MaxKeyBytes":    func(_ *deploy, s *settings) { s.MaxKeyBytes = 20 },
	"MaxValueBytes":  func(_ *deploy, s *settings) { s.MaxValueBytes = 20 },
	"Errors":         func(_ *deploy, s *settings) { s.Errors = []error{errOfOrigin} },
	"HandOverFirst":  func(_ *deploy, s *settings) { s.HandOverFirst = true },
	"ExposeErrors":   func(_ *deploy, s *settings) { s.ExposeErrors = true },
}

// mustBeEqual has the fields with which a member is refused, and what the logs say then.
var mustBeEqual = map[string]struct {
	edit
	says string
}{
	"Cluster":  {func(_ *deploy, s *settings) { s.Cluster = "another" }, "same cluster name"},
	"Secret":   {func(_ *deploy, s *settings) { s.Secret = []byte("another secret") }, "same secret"},
	"TLS":      {func(d *deploy, s *settings) { s.TLS, _ = d.certificate().Config() }, "TLS"},
	"TLSFiles": {func(d *deploy, s *settings) { s.TLSFiles = d.certificate() }, "TLS"},
}

// notCompared has the other fields. Those in the first two lines concern only their own member. The
// command refuses a member that differs in Gateway. Replicas and GossipProfile have their own
// tests.
var notCompared = strings.Fields(`
	Listen Listener Gossip Seeds Advertise AdvertiseGossip Insecure ClientListen HoldClients HoldRequests
	RequestContext TraceParent Fallback Logger BeforeClose FieldNames OpaqueKeys
	Gateway Replicas GossipProfile`)

func TestEverySettingIsClassifiedAsSharedOrLocal(t *testing.T) {
	listed := map[string]int{}
	for name := range mayDiffer {
		listed[name]++
	}
	for name := range mustBeEqual {
		listed[name]++
	}
	for _, name := range notCompared {
		listed[name]++
	}
	for _, config := range []reflect.Type{reflect.TypeFor[node.Config](), reflect.TypeFor[node.GroupConfig]()} {
		for field := range config.Fields() {
			if field.IsExported() && listed[field.Name] != 1 {
				t.Errorf("%v.%s must be in one list: what happens if members differ in it?", config, field.Name)
			}
		}
	}
}

func TestRollingSettingChangeKeepsGuarantees(t *testing.T) {
	for name, change := range testenv.Only(mayDiffer, "Load") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				d := newDeploy(t, s, unchanged)
				for _, next := range []edit{change, unchanged} {
					for i := range d.members {
						d.restart(i, next)
						nodetest.WaitAgreed(t, d.nodes()...)
						d.read()
						d.write()
						d.read()
					}
				}
			})
		})
	}
}

func TestMismatchedSharedSettingIsRejectedAndLogged(t *testing.T) {
	for name, c := range testenv.Only(mustBeEqual, "Secret") {
		for which, edits := range map[string][2]edit{"the joiner": {unchanged, c.edit}, "the others": {c.edit, unchanged}} {
			t.Run(name+" of "+which, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					d := newDeploy(t, s, edits[0])
					d.restart(0, edits[1])
					refused := d.members[0]
					d.members = d.members[1:]
					time.Sleep(aWhile)
					d.wantRefused(refused, c.says)
				})
			})
		}
	}
}

func TestMembersWithDifferentBasePathsExchangeLongKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2, func(i int, cfg *node.Config) { cfg.BasePath = fmt.Sprintf("/cache%d/", i) })
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{MaxKeyBytes: 32 << 10})
		key := strings.Repeat("k", 20<<10) // too long for frames
		for i, g := range groups {
			mustSet(t, g, key, fmt.Sprint(i))
			mustGet(t, groups[1-i], key, fmt.Sprint(i))
		}
	})
}

func TestAMemberGetsValuesBeyondItsOwnLimitFromTheirOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		owner := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{})[0]
		strict := nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{MaxValueBytes: 10})[0]
		for i, size := range []int{1 << 10, 1 << 20} { // large values take another connection
			key, value := ownedBy(nodes[0], "scores", 2)[i], strings.Repeat("x", size)
			mustSet(t, owner, key, value)
			if v, err := strict.Get(t.Context(), key); err != nil || v.String() != value {
				t.Errorf("Get has %d of %d bytes: %v", len(v.Data), size, err)
			}
			item, err := strict.Update(t.Context(), key, node.Update{Op: node.Append, Data: []byte("y")})
			if err != nil || len(item.Data) != size+1 {
				t.Errorf("Append has %d of %d bytes: %v", len(item.Data), size+1, err)
			}
		}
		if passesOver(nodes[1], nodes[0]) {
			t.Error("the owner counts as failed")
		}
	})
}

// deployed is the number of members of a deploy.
const deployed = 3

// deploy is a cluster whose members restart with other settings. It knows what each key must be.
type deploy struct {
	t       *testing.T
	sim     simulation
	dir     string
	tls     node.TLSFiles // zero until it is needed
	members []*deployMember
	keys    []string
	round   int
	kept    map[string]string // what the group without an origin must have

	mu   sync.Mutex
	rows map[string]string // of the origin; guarded by mu
}

type deployMember struct {
	*node.Node
	rows, kept *node.Group
	hasOrigin  bool
	log        *logBuffer
}

func unchanged(*deploy, *settings) {}

func newDeploy(t *testing.T, s simulation, first edit) *deploy {
	d := &deploy{t: t, sim: s, dir: t.TempDir(), keys: testKeys(30), kept: map[string]string{}, rows: map[string]string{}}
	d.members = append(d.members, d.start(0, first, nil))
	for i := 1; i < deployed; i++ {
		d.members = append(d.members, d.start(i, first, d.members[0]))
	}
	nodetest.WaitAgreed(t, d.nodes()...)
	d.write()
	d.read()
	return d
}

func (d *deploy) nodes() (all []*node.Node) {
	for _, m := range d.members {
		all = append(all, m.Node)
	}
	return all
}

// start starts a member, and lets it join a seed if there is one.
func (d *deploy) start(index int, change edit, seed *deployMember) *deployMember {
	m, name := &deployMember{log: new(logBuffer)}, fmt.Sprint("m", index)
	s := settings{
		node.Config{Name: name, Gossip: "127.0.0.1:0", Secret: []byte("the secret"), SnapshotDir: d.dir + "/" + name, Logger: zerolog.New(m.log)},
		node.GroupConfig{Load: d.load, TTL: time.Hour}, index,
	}
	change(d, &s)
	d.sim.over(0, &s.Config)
	var err error
	if m.Node, err = node.New(s.Config); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { m.Close() })
	m.rows, m.hasOrigin = newGroup(d.t, m.Node, "rows", s.GroupConfig), s.Load != nil || s.LoadMany != nil
	s.Load, s.LoadMany = nil, nil
	m.kept = newGroup(d.t, m.Node, "kept", s.GroupConfig)
	if seed != nil {
		ctx, cancel := context.WithTimeout(d.t.Context(), time.Second)
		defer cancel()
		m.Join(ctx, seed.Self().GossipAddr) // the caller checks whether it has joined
	}
	return m
}

func (d *deploy) restart(index int, change edit) {
	mustLeave(d.t, d.members[index].Node)
	d.members[index] = d.start(index, change, d.members[(index+1)%deployed])
}

// certificate returns the files that all members with TLS share.
func (d *deploy) certificate() node.TLSFiles {
	if d.tls.Cert == "" {
		d.tls = newAuthority(d.t).write(d.t, d.dir)
	}
	return d.tls
}

func (d *deploy) load(_ context.Context, key string) (node.Value, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if row, ok := d.rows[key]; ok {
		return node.Value{Data: []byte(row)}, nil
	}
	return node.Value{}, node.ErrNotFound
}

func (d *deploy) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	found := map[string]node.Value{}
	for _, key := range keys {
		if v, err := d.load(ctx, key); err == nil {
			found[key] = v
		}
	}
	return found, nil
}

// write changes half of the keys of both groups, through all members. It removes some of them.
func (d *deploy) write() {
	d.t.Helper()
	d.round++
	for i, key := range d.keys {
		if (i+d.round)%2 == 0 && d.round > 1 {
			continue
		}
		m, value, began := d.members[(i/2+d.round)%len(d.members)], fmt.Sprint("round ", d.round), time.Now()
		var err error
		d.mu.Lock()
		if d.rows[key], d.kept[key] = value, value; (i+d.round)%5 == 0 {
			delete(d.rows, key)
			delete(d.kept, key)
		}
		d.mu.Unlock()
		if _, exists := d.kept[key]; exists {
			err = m.kept.Set(d.t.Context(), key, node.Value{Data: []byte(value)})
		} else {
			err = m.kept.Remove(d.t.Context(), key)
		}
		if err = errors.Join(err, m.rows.Remove(d.t.Context(), key)); err != nil || time.Since(began) > time.Second {
			d.t.Fatalf("round %d: the writes of %s at %s took %v: %v", d.round, key, m.Self().Name, time.Since(began), err)
		}
	}
}

// read checks all keys at all members, with Get and with GetMany.
func (d *deploy) read() {
	d.t.Helper()
	for _, m := range d.members {
		for g, want := range map[*node.Group]map[string]string{m.rows: d.rows, m.kept: d.kept} {
			began := time.Now()
			found, err := g.GetMany(d.t.Context(), d.keys[:len(d.keys)/2])
			for _, key := range d.keys[len(d.keys)/2:] {
				if v, failed := g.Get(d.t.Context(), key); !errors.Is(failed, node.ErrNotFound) && err == nil {
					found[key], err = v, failed
				}
			}
			if err != nil || time.Since(began) > time.Second {
				d.t.Fatalf("round %d: the Gets of %s at %s took %v: %v", d.round, g.Name(), m.Self().Name, time.Since(began), err)
			}
			for _, key := range d.keys {
				if got := found[key].String(); got != want[key] && (got != "" || g == m.kept || m.hasOrigin) {
					d.t.Fatalf("round %d: %s of %s is %q at %s, want %q", d.round, key, g.Name(), got, m.Self().Name, want[key])
				}
			}
		}
	}
}

// wantRefused checks that the members work without another one, and that the logs give the reason.
func (d *deploy) wantRefused(refused *deployMember, says string) {
	d.t.Helper()
	var others strings.Builder
	for _, m := range d.members {
		others.WriteString(m.log.String())
		if owners := m.Owners("rows", "any", deployed); len(owners) != len(d.members) {
			d.t.Errorf("the ring of %s has %v", m.Self().Name, owners)
		}
	}
	if logs := refused.log.String() + others.String(); !strings.Contains(logs, says) {
		d.t.Errorf("no log says %q:\n%s", says, logs)
	}
	d.read()
	d.write()
	d.read()
}
