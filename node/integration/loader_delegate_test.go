package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

var (
	errPassword = errors.New("the database refuses this password")
	errBadRow   = errors.New("the row is damaged")
)

// access is what happens to the loads of one member.
type access int32

const (
	granted access = iota
	denied
	dropped // a load waits until its context ends
)

// pods is a cluster whose members each have their own access to one origin.
type pods struct {
	t      *testing.T
	nodes  []*node.Node
	groups []*node.Group
	logs   []logBuffer
	access []atomic.Int32
	calls  []atomic.Int64
	serial atomic.Int64

	// answer is the origin, for a member that has access. If nil, each key is its own value.
	answer func(ctx context.Context, member int, key string) (node.Value, error)
}

// withPods runs a test with four members. edit may change the group's configuration on each.
func withPods(t *testing.T, edit func(member int, cfg *node.GroupConfig), test func(*testing.T, *pods)) {
	t.Helper()
	const size = 4
	simulate(t, func(t *testing.T, s simulation) {
		p := &pods{t: t, logs: make([]logBuffer, size), access: make([]atomic.Int32, size), calls: make([]atomic.Int64, size)}
		p.nodes = s.start(size, func(i int, cfg *node.Config) {
			cfg.Name = fmt.Sprint("pod-", i)
			cfg.Logger = zerolog.New(&p.logs[i])
		})
		for i := range size {
			cfg := p.config(i)
			if edit != nil {
				edit(i, &cfg)
			}
			p.groups = append(p.groups, nodetest.Group(t, p.nodes[i:i+1], "scores", cfg)...)
		}
		time.Sleep(5 * time.Second)
		test(t, p)
	})
}

func (p *pods) config(member int) node.GroupConfig {
	return node.GroupConfig{
		HotTTL: -1, Errors: []error{errBadRow},
		Load: func(ctx context.Context, key string) (node.Value, error) {
			if err := p.connect(ctx, member); err != nil {
				return node.Value{}, err
			}
			return p.read(ctx, member, key)
		},
		LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
			if err := p.connect(ctx, member); err != nil {
				return nil, err
			}
			values, errs := make(map[string]node.Value), node.KeyErrors{}
			for _, key := range keys {
				values[key], errs[key] = p.read(ctx, member, key)
			}
			return values, errs
		},
	}
}

func (p *pods) connect(ctx context.Context, member int) error {
	p.calls[member].Add(1)
	switch access(p.access[member].Load()) {
	case denied:
		return errPassword
	case dropped:
		<-ctx.Done()
		return ctx.Err()
	default:
		return nil
	}
}

func (p *pods) read(ctx context.Context, member int, key string) (node.Value, error) {
	if p.answer != nil {
		return p.answer(ctx, member, key)
	}
	return node.Value{Data: []byte(key)}, nil
}

func (p *pods) set(a access, members ...int) {
	for _, i := range members {
		p.access[i].Store(int32(a))
	}
}

func (p *pods) allCalls() (sum int64) {
	settle()
	for i := range p.calls {
		sum += p.calls[i].Load()
	}
	return sum
}

// newKey returns a key that a member owns, and that nobody has asked for.
func (p *pods) newKey(owner int) string {
	for {
		key := fmt.Sprint("row:", p.serial.Add(1))
		if p.nodes[0].Owners("scores", key, 1)[0].Name == p.nodes[owner].Self().Name {
			return key
		}
	}
}

// failures has member 0 get new keys of some owners in turn, and returns how many Gets have failed.
func (p *pods) failures(gets int, pause time.Duration, owners ...int) (failed int) {
	for i := range gets {
		if second(p.groups[0].Get(p.t.Context(), p.newKey(owners[i%len(owners)]))) != nil {
			failed++
		}
		time.Sleep(pause)
	}
	return failed
}

// breakLast has member 3 find out that its origin fails.
func (p *pods) breakLast() {
	p.t.Helper()
	p.set(denied, 3)
	p.failures(5, time.Millisecond, 3)
	p.wantBroken(3)
}

func (p *pods) wantBroken(members ...int) {
	p.t.Helper()
	settle()
	for i, g := range p.groups {
		if got := g.Stats().OriginBroken; got != slices.Contains(members, i) {
			p.t.Errorf("OriginBroken is %v on member %d", got, i)
		}
	}
}

func TestDelegationFailsOnlyTheFirstGetsOfABrokenMember(t *testing.T) {
	for _, pause := range []time.Duration{time.Millisecond, 20 * time.Second} {
		withPods(t, nil, func(t *testing.T, p *pods) {
			p.set(denied, 3)
			if failed := p.failures(3, pause, 3) + p.failures(7, time.Millisecond, 3); failed != 3 {
				t.Errorf("with a Get every %v, %d have failed, want 3", pause, failed)
			}
			p.wantBroken(3)
			if got := p.groups[3].Stats().DelegatedLoads; got != 7 {
				t.Errorf("%d loads were delegated, want 7", got)
			}
			wantMany(t, p.groups[1], testKeys(100))
			mustGet(t, p.groups[3], "user:000007", "user:000007")
		})
	}
}

func TestDelegationIsLoggedOnBothSides(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.breakLast()
		p.failures(30, 100*time.Millisecond, 3)
		own, others := p.logs[3].String(), p.logs[0].String()+p.logs[1].String()+p.logs[2].String()
		if want := `"member":"pod-3","error":"` + errPassword.Error(); strings.Count(own, want) != 1 {
			t.Errorf("want %s once in\n%s", want, own)
		}
		if want := `"member":"pod-3","message":"loading on behalf of`; !strings.Contains(others, want) {
			t.Errorf("want %s in\n%s", want, others)
		}
	})
}

func TestDelegationIsNotCausedByOneKeyOrByExpectedErrors(t *testing.T) {
	impatient := func(_ int, cfg *node.GroupConfig) { cfg.LoadTimeout = 200 * time.Millisecond }
	withPods(t, impatient, func(t *testing.T, p *pods) {
		key := p.newKey(3)
		for _, how := range []access{denied, dropped} {
			p.set(how, 3)
			for range 5 {
				_, _ = p.groups[0].Get(t.Context(), key)
			}
		}
		p.set(granted, 3)
		for _, err := range []error{errBadRow, node.ErrOverloaded} {
			p.answer = func(context.Context, int, string) (node.Value, error) { return node.Value{}, err }
			p.failures(5, time.Millisecond, 3)
		}
		if got := p.groups[3].Stats().DelegatedLoads; got != 0 {
			t.Errorf("%d loads were delegated", got)
		}
		wantListed(t, p.nodes[3], node.Problem{Kind: node.ProblemOriginFailing, Subject: "scores"})
	})
}

func TestDelegationFindsTheOnlyMemberThatWorks(t *testing.T) {
	testenv.Long(t)
	withPods(t, nil, func(t *testing.T, p *pods) {
		for _, broken := range [][]int{{3}, {2, 3}, {1, 2, 3}} {
			p.set(denied, broken...)
			p.failures(40, 50*time.Millisecond, 0, 1, 2, 3)
			if failed := p.failures(200, 50*time.Millisecond, 0, 1, 2, 3); failed > 0 {
				t.Errorf("with the members %v broken, %d Gets have failed", broken, failed)
			}
			p.wantBroken(broken...)
		}
	})
}

func TestDelegationAvoidsIdleBrokenMembers(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.set(denied, 1, 2, 3)
		if failed := p.failures(20, 1500*time.Millisecond, 3); failed > 3+2 {
			t.Errorf("%d Gets have failed, want 3, and one for each other broken member", failed)
		}
	})
}

func TestDelegationEndsWhenTheOriginWorksAgain(t *testing.T) {
	for _, how := range testenv.First(1, []access{denied, dropped}) {
		withPods(t, nil, func(t *testing.T, p *pods) {
			p.set(how, 3)
			p.failures(20, time.Second, 3)
			p.wantBroken(3)
			p.set(granted, 3)
			p.failures(15, time.Second, 3)
			p.wantBroken()
			allBefore := p.allCalls()
			ownBefore := p.calls[3].Load()
			p.failures(10, time.Second, 3)
			all := p.allCalls() - allBefore
			own := p.calls[3].Load() - ownBefore
			if all != 10 || own != 10 {
				t.Errorf("10 keys have cost %d loads, %d of them on their owner", all, own)
			}
		})
	}
}

// One member gets a new password too early. Then the origin changes to it, and refuses the others.
func TestDelegationEndsWhenOnlyTheBrokenMemberWorks(t *testing.T) {
	for _, how := range []access{denied, dropped} {
		withPods(t, nil, func(t *testing.T, p *pods) {
			p.breakLast()
			p.set(granted, 3)
			p.set(how, 0, 1, 2)
			p.failures(10, time.Second, 3)
			if failed := p.failures(10, time.Second, 3); failed > 0 || p.groups[3].Stats().OriginBroken {
				t.Errorf("%d Gets of its keys still fail, or it is still broken", failed)
			}
		})
	}
}

func TestDelegationEndsDespiteAHotKeyThatAlwaysFails(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.breakLast()
		p.set(granted, 3)
		bad := p.newKey(3)
		p.answer = func(_ context.Context, _ int, key string) (node.Value, error) {
			if key == bad {
				return node.Value{}, io.ErrUnexpectedEOF
			}
			return node.Value{Data: []byte(key)}, nil
		}
		for range 6 {
			for i := range 20 {
				_, _ = p.groups[0].Get(t.Context(), bad)
				time.Sleep(100 * time.Millisecond)
				if i == 7 { // while the pause after a failed retry lasts
					p.failures(1, 0, 3)
				}
			}
		}
		p.wantBroken()
	})
}

func TestDelegationRescuesGetsFromHungOrigin(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.set(dropped, 3)
		var callers sync.WaitGroup
		for range 60 {
			key, keys := p.newKey(3), []string{p.newKey(3), p.newKey(3), p.newKey(1)}
			callers.Go(func() { wantGet(t, p.groups[0], key, key) })
			callers.Go(func() { wantMany(t, p.groups[1], keys) })
			time.Sleep(100 * time.Millisecond)
		}
		callers.Wait()
		p.wantBroken(3)
		began := time.Now()
		if failed := p.failures(10, 0, 3); failed > 0 || time.Since(began) > moment {
			t.Errorf("later, %d Gets have failed, and they took %v", failed, time.Since(began))
		}
		if err := p.groups[3].Close(); err != nil || time.Since(began) > 3*time.Second {
			t.Errorf("with a probe that hangs, Close took %v: %v", time.Since(began), err)
		}
	})
}

func TestDelegationRescuesHungPrivateLoad(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		private := p.newKey(3)
		p.answer = func(ctx context.Context, _ int, key string) (node.Value, error) {
			if key == private {
				node.SetPrivate(ctx)
				time.Sleep(10 * time.Millisecond) // so that the second Get joins the load
				p.set(dropped, 3)
			}
			return node.Value{Data: []byte(key)}, nil
		}
		var callers sync.WaitGroup
		for range 2 {
			callers.Go(func() { wantGet(t, p.groups[3], private, private) })
		}
		for range 40 {
			time.Sleep(100 * time.Millisecond)
			key := p.newKey(3)
			callers.Go(func() { wantGet(t, p.groups[3], key, key) })
		}
		callers.Wait()
	})
}

func TestDelegatedLoadsThatTimeOutSuggestNoCycle(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.breakLast()
		p.set(dropped, 0, 1, 2)
		_, err := p.groups[3].Get(t.Context(), p.newKey(3))
		if !errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "cycle") {
			t.Errorf("got %v, want only a timeout", err)
		}
	})
}

func TestDelegationAddsNoLoadsInAnOutage(t *testing.T) {
	impatient := func(_ int, cfg *node.GroupConfig) { cfg.LoadTimeout = 500 * time.Millisecond }
	for _, how := range []access{denied, dropped} {
		for _, pause := range testenv.First(1, []time.Duration{time.Millisecond, 500 * time.Millisecond}) {
			withPods(t, impatient, func(t *testing.T, p *pods) {
				p.set(how, 0, 1, 2, 3)
				p.failures(40, pause, 0, 1, 2, 3)
				if calls := p.allCalls(); calls != 40 {
					t.Errorf("40 Gets have cost %d loads", calls)
				}
				p.wantBroken()
				p.set(granted, 0, 1, 2, 3)
				if failed := p.failures(40, pause, 0, 1, 2, 3); failed > 0 {
					t.Errorf("after the outage, %d Gets have failed", failed)
				}
				p.wantBroken()
			})
		}
	}
}

func TestDelegationRepeatsNoErrorOfAKey(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		var badLoads, badGets atomic.Int64
		var bad sync.Map
		p.answer = func(_ context.Context, _ int, key string) (node.Value, error) {
			if err, ok := bad.Load(key); ok {
				badLoads.Add(1)
				return node.Value{}, err.(error)
			}
			return node.Value{Data: []byte(key)}, nil
		}
		const gets = 400
		for i := range gets {
			key := p.newKey(3)
			want := []error{io.EOF, io.EOF, io.EOF, io.EOF, io.EOF, node.ErrNotFound, nil, nil}[i%8]
			if want != nil {
				bad.Store(key, want)
				badGets.Add(1)
			}
			if _, err := p.groups[0].Get(t.Context(), key); !strings.HasSuffix(fmt.Sprint(err), fmt.Sprint(want)) {
				t.Fatalf("Get %d has failed with %v, want %v", i, err, want)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if calls := p.allCalls(); badLoads.Load() != badGets.Load() || calls > gets+2 {
			t.Errorf("%d Gets have cost %d loads, and %d bad ones %d", gets, calls, badGets.Load(), badLoads.Load())
		}
		p.wantBroken()
	})
}

func TestDelegatedLoadsKeepWhatALoaderSets(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.breakLast()
		var answer node.Loader
		p.answer = func(ctx context.Context, _ int, key string) (node.Value, error) { return answer(ctx, key) }
		get := func(key string, load node.Loader) (node.Value, error) {
			answer = load
			defer settle()
			return p.groups[3].Get(node.WithHint(t.Context(), 7), key)
		}
		key := p.newKey(3)
		v, err := get(key, func(ctx context.Context, _ string) (node.Value, error) {
			node.SetStale(ctx, node.Stale{IfError: time.Hour})
			return node.Value{Data: fmt.Append(nil, "hint ", node.Hint(ctx)), TTL: time.Second}, nil
		})
		if v.String() != "hint 7" || v.TTL != time.Second || err != nil {
			t.Errorf("got %q with a TTL of %v, %v", v, v.TTL, err)
		}
		time.Sleep(2 * time.Second)
		v, err = get(key, func(ctx context.Context, _ string) (node.Value, error) {
			if previous, _ := node.Previous(ctx); previous.String() != "hint 7" {
				t.Errorf("the previous value is %q", previous)
			}
			node.SetStale(ctx, node.Stale{IfError: time.Hour})
			return node.Value{TTL: time.Second}, node.ErrUnchanged
		})
		if v.String() != "hint 7" || v.TTL != time.Second || err != nil {
			t.Errorf("after ErrUnchanged, got %q with a TTL of %v, %v", v, v.TTL, err)
		}
		time.Sleep(2 * time.Second)
		fail := func(context.Context, string) (node.Value, error) { return node.Value{}, errBadRow }
		if v, err := get(key, fail); v.String() != "hint 7" || err != nil {
			t.Errorf("got %q, %v, want the stale value", v, err)
		}
		if _, err := get(p.newKey(3), fail); !errors.Is(err, errBadRow) || err.Error() != "origin: "+errBadRow.Error() {
			t.Errorf("got %v, want the Loader's error", err)
		}
		_, err = get(p.newKey(3), func(context.Context, string) (node.Value, error) { panic("no driver") })
		if err == nil || err.Error() != "origin: the loader panicked: no driver" {
			t.Errorf("got %v, want the panic", err)
		}
		key = p.newKey(3)
		_, err = get(key, func(ctx context.Context, _ string) (node.Value, error) {
			node.SetPrivate(ctx)
			return node.Value{}, nil
		})
		if _, isHeld := hook.Of(p.groups[3]).Held(key); isHeld || err != nil {
			t.Errorf("a private value is held: %v, %v", isHeld, err)
		}
	})
}

func TestDelegatedLoadsAreDetachedByWrites(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.breakLast()
		var state atomic.Int64
		p.answer = func(ctx context.Context, _ int, _ string) (node.Value, error) {
			read := state.Load()
			return node.Value{Data: fmt.Append(nil, read)}, sleep(ctx, time.Second>>read)
		}
		key := p.newKey(3)
		var first sync.WaitGroup
		first.Go(func() { _, _ = p.groups[3].Get(t.Context(), key) })
		time.Sleep(100 * time.Millisecond)
		state.Store(1)
		mustRemove(t, p.groups[1], key)
		mustGet(t, p.groups[2], key, "1")
		first.Wait()
		mustGet(t, p.groups[0], key, "1")
	})
}

func TestDelegatedLoadsMayGetKeysOfTheirOwnBatch(t *testing.T) {
	oneSlot := func(_ int, cfg *node.GroupConfig) { cfg.MaxLoads = 1 }
	withPods(t, oneSlot, func(t *testing.T, p *pods) {
		p.breakLast()
		keys := []string{p.newKey(3), p.newKey(3), p.newKey(3)}
		p.answer = func(ctx context.Context, member int, key string) (node.Value, error) {
			var err error
			if i := slices.Index(keys, key); i > 0 {
				_, err = p.groups[member].Get(ctx, keys[i-1])
			}
			return node.Value{Data: []byte(key)}, err
		}
		began := time.Now()
		wantMany(t, p.groups[0], keys)
		if took := time.Since(began); took > time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

func TestDelegatedLoadsRefreshValues(t *testing.T) {
	stale := func(_ int, cfg *node.GroupConfig) { cfg.TTL, cfg.StaleFor = time.Second, time.Hour }
	withPods(t, stale, func(t *testing.T, p *pods) {
		var state atomic.Int64
		p.answer = func(context.Context, int, string) (node.Value, error) {
			return node.Value{Data: fmt.Append(nil, state.Load())}, nil
		}
		key := p.newKey(3)
		mustGet(t, p.groups[0], key, "0")
		p.breakLast()
		state.Store(1)
		time.Sleep(1500 * time.Millisecond)
		mustGet(t, p.groups[0], key, "0")
		settle()
		mustGet(t, p.groups[0], key, "1")
	})
}

func TestDelegatedLoadsAreShedByTheHelpers(t *testing.T) {
	oneSlot := func(_ int, cfg *node.GroupConfig) { cfg.MaxLoads = 1 }
	withPods(t, oneSlot, func(t *testing.T, p *pods) {
		p.breakLast()
		var running [4]atomic.Int64
		p.answer = func(ctx context.Context, member int, key string) (node.Value, error) {
			defer running[member].Add(-1)
			if running[member].Add(1) > 1 {
				t.Errorf("member %d exceeds its MaxLoads", member)
			}
			return node.Value{Data: []byte(key)}, sleep(ctx, 100*time.Millisecond)
		}
		var shed atomic.Int64
		var callers sync.WaitGroup
		for range 100 {
			key := p.newKey(3)
			callers.Go(func() {
				switch _, err := p.groups[0].Get(t.Context(), key); {
				case errors.Is(err, node.ErrOverloaded):
					shed.Add(1)
				case err != nil:
					t.Error(err)
				}
			})
		}
		callers.Wait()
		if got := shed.Load(); got == 0 || got > 100-11 {
			t.Errorf("%d of 100 Gets were shed", got)
		}
	})
}

func TestDelegatedLoadsMayTakeLongWithProgress(t *testing.T) {
	long := func(_ int, cfg *node.GroupConfig) { cfg.MaxLoadTime = time.Hour }
	withPods(t, long, func(t *testing.T, p *pods) {
		p.breakLast()
		p.answer = func(ctx context.Context, _ int, key string) (node.Value, error) {
			for range 30 {
				time.Sleep(time.Second)
				node.Progress(ctx)
			}
			return node.Value{Data: []byte(key)}, ctx.Err()
		}
		key := p.newKey(3)
		mustGet(t, p.groups[0], key, key)
	})
}

func TestDelegationWorksWithHelpersWhoseSettingsDiffer(t *testing.T) {
	differ := func(member int, cfg *node.GroupConfig) {
		switch member {
		case 0:
			cfg.LoadMany = nil
		case 1:
			cfg.MaxLoadKeys = 2
		case 2:
			cfg.Load, cfg.LoadMany = nil, nil
		}
	}
	withPods(t, differ, func(t *testing.T, p *pods) {
		p.breakLast()
		for range 6 {
			wantMany(t, p.groups[0], []string{p.newKey(3), p.newKey(3), p.newKey(3)})
		}
	})
}

func TestDelegationContinuesIfHelperCloses(t *testing.T) {
	withPods(t, nil, func(t *testing.T, p *pods) {
		p.breakLast()
		p.answer = func(ctx context.Context, _ int, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, 3*time.Second)
		}
		var callers sync.WaitGroup
		for range 6 {
			key := p.newKey(3)
			callers.Go(func() { wantGet(t, p.groups[3], key, key) })
		}
		time.Sleep(100 * time.Millisecond)
		if err := errors.Join(p.groups[1].Close(), p.nodes[2].Close()); err != nil {
			t.Error(err)
		}
		callers.Wait()
	})
}
