package local_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

// version is a result: the number of the last commit that has changed a row.
type version int

func (version) Size() int64 { return 100 }

func (v version) Marshal() ([]byte, error) { return []byte(strconv.Itoa(int(v))), nil }

func unmarshalVersion(text []byte) (local.Value, error) {
	n, err := strconv.Atoi(string(text))
	return version(n), err
}

// world is a database and a network in memory, for synctest. Each row has a tag of its own name.
type world struct {
	t         *testing.T
	maxDelay  time.Duration // of each direction of a request
	instances []*instance
	polls     atomic.Int64

	mu         sync.Mutex // guards following
	commits    []string   // the row of each; its number is its index plus one
	epoch      int
	epochBegan time.Time
	list       []*listed
	terms      int
}

type listed struct {
	leases.Instance
	renewedAt time.Time
}

type instance struct {
	*local.Cache
	world   *world
	process *local.Process
	list    *leases.List
	isCut   atomic.Bool // no message reaches it
	loads   atomic.Int64
}

// newWorld returns once the instances have their leases, and know each other.
func newWorld(t *testing.T, count int, edit ...func(*local.Config)) *world {
	w := &world{t: t, maxDelay: time.Millisecond, epochBegan: time.Now()}
	for n := range count {
		i := &instance{world: w}
		i.list = leases.Start(leases.Config{Member: strconv.Itoa(n), Database: w, Send: w.send})
		cfg := local.Config{Database: w, Leases: i.list, Send: w.send, Unmarshal: unmarshalVersion, MaxBytes: 1 << 20, MaxLag: time.Minute}
		cfg.Process = new(local.Process)
		for _, f := range edit {
			f(&cfg)
		}
		i.Cache, i.process = local.Start(cfg), cfg.Process
		w.instances = append(w.instances, i)
		t.Cleanup(func() {
			i.Close()
			i.list.Close()
			time.Sleep(time.Second) // for the timers of the leases
		})
		defer i.list.Enlist(t.Context(), !cfg.Strict)
	}
	return w
}

// settle lets some seconds pass, in which each instance polls now and then.
func (w *world) settle() {
	for range 5 {
		for _, i := range w.instances {
			i.Refresh()
		}
		time.Sleep(time.Second)
	}
}

func (w *world) travel() { time.Sleep(rand.N(w.maxDelay)) }

// request runs f in the database.
func (w *world) request(f func()) {
	w.travel()
	w.mu.Lock()
	f()
	w.mu.Unlock()
	w.travel()
}

func (w *world) send(ctx context.Context, to leases.Instance, message []byte) error {
	n, _ := strconv.Atoi(to.Member)
	if w.instances[n].isCut.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	w.travel()
	defer w.travel()
	return w.instances[n].Receive(message)
}

// crash loses the list, like a crash of the server.
func (w *world) crash() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.epoch++
	w.epochBegan, w.list = time.Now(), nil
}

func (w *world) commit(row string) (number version) {
	w.request(func() {
		w.commits = append(w.commits, row)
		number = version(len(w.commits))
	})
	return number
}

// versionAt returns that of a row after some commits.
func (w *world) versionAt(row string, commits version) version {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.versionLocked(row, commits)
}

func (w *world) versionLocked(row string, commits version) version {
	for commits > 0 && w.commits[commits-1] != row {
		commits--
	}
	return commits
}

func (w *world) Poll(_ context.Context, since xact.Snapshot, kind local.Kind) (n local.News, err error) {
	w.polls.Add(1)
	w.request(func() {
		read := max(int(since.Clock())-1, 0)
		if kind == local.Check && read == len(w.commits) {
			return
		}
		n.Epoch = fmt.Sprint("epoch ", w.epoch)
		err = n.Snapshot.UnmarshalText(fmt.Appendf(nil, "%d:%[1]d:", len(w.commits)+1))
		n.Tags = slices.Clone(w.commits[read:])
		n.Listing = leases.Listing{Instances: w.listLocked(), EpochAge: time.Since(w.epochBegan).Seconds()}
	})
	return n, err
}

func (w *world) listLocked() (all []leases.Instance) {
	for _, l := range w.list {
		l.Age = time.Since(l.renewedAt).Seconds()
		all = append(all, l.Instance)
	}
	return all
}

// Renew is p2pcache.renew_instance for members that keep running.
func (w *world) Renew(_ context.Context, r leases.Renewal) (all []leases.Instance, _ error) {
	w.request(func() {
		if !slices.ContainsFunc(w.list, func(l *listed) bool { return l.ID == r.ID }) {
			w.list = append(w.list, &listed{Instance: leases.Instance{ID: r.ID, Member: r.Member, Lease: leases.Unwanted}})
		}
		isObjectedTo := slices.ContainsFunc(w.list, func(l *listed) bool { return slices.Contains(l.Unreachable, r.ID) })
		for _, l := range w.list {
			if l.ID == r.ID {
				l.Unreachable, l.renewedAt = r.Unreachable, time.Now()
			}
			switch {
			case l.Lease == leases.Held && slices.Contains(r.Unreachable, l.ID):
				l.Lease = leases.Withdrawn
			case l.Lease == leases.Withdrawn && slices.Contains(r.WaitedOut, l.Term):
				l.Lease = leases.Ended
			case l.ID == r.ID && l.Lease != leases.Held && r.WantsLease && !isObjectedTo:
				w.terms++
				l.Lease, l.Term = leases.Held, strconv.Itoa(w.terms)
			}
		}
		all = w.listLocked()
	})
	return all, nil
}

func (w *world) Remove(_ context.Context, id string) error {
	w.request(func() { w.list = slices.DeleteFunc(w.list, func(l *listed) bool { return l.ID == id }) })
	return nil
}

// read returns the version of a row, as sqlcache does.
func (i *instance) read(row string) (v version) {
	w := i.world
	cached, err := i.Get(w.t.Context(), row, time.Second)
	if err == nil {
		return cached.(version)
	}
	if !errors.Is(err, local.ErrMissing) {
		w.t.Error(err)
	}
	i.loads.Add(1)
	load := i.BeginLoad()
	load.Depend(row)
	w.request(func() { v = w.versionLocked(row, version(len(w.commits))) })
	i.process.RequirePoll()
	i.Keep(load, row, v)
	return v
}

// write changes a row, as sqlcache does.
func (i *instance) write(row string) version {
	number := i.world.commit(row)
	i.process.RequirePoll()
	receipt, err := i.PollAndAnnounce(i.world.t.Context(), local.Read)
	if err != nil {
		i.world.t.Error(err)
		return 0
	}
	<-receipt.Announced
	return number
}
