package memo_test

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
)

const asideTimeout = 30 * time.Millisecond

var asideConfig = memohook.AsideConfig{Name: "rows", Timeout: asideTimeout}

// asides has an Aside called "rows" on each member. Each value has its key as a tag.
type asides struct {
	*cluster
	on []memohook.Aside
}

func withAsides(t *testing.T, test func(t *testing.T, a asides)) {
	t.Helper()
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		a := asides{cluster: c}
		for _, tags := range c.tags {
			a.on = append(a.on, must(memohook.NewAside(tags, asideConfig))(t))
		}
		time.Sleep(5 * time.Second) // until the members know of the groups
		test(t, a)
	})
}

func loaderOf(key, value string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) { return value, memo.Depend(memohook.BeforeRead(ctx), key) }
}

func (a asides) load(member int, key, value string) {
	a.t.Helper()
	if got := must(a.on[member].Load(a.t.Context(), key, loaderOf(key, value)))(a.t); got != value {
		a.t.Errorf("Load has returned %q, want %q", got, value)
	}
}

func (a asides) want(key, value string, wantErr error, members ...int) {
	a.t.Helper()
	for _, i := range members {
		if got, err := a.on[i].Get(a.t.Context(), key); got != value || !errors.Is(err, wantErr) {
			a.t.Errorf("member %d has got %q, %v for %s, want %q, %v", i, got, err, key, value, wantErr)
		}
	}
}

func TestAsideValuesAreInvalidatedOnAllMembers(t *testing.T) {
	withAsides(t, func(t *testing.T, a asides) {
		a.load(0, "other", "kept")
		a.want("other", "", node.ErrNotFound, 1, 2)
		for i := range a.on {
			a.load(i, "1", textOf(i))
			a.want("1", textOf(i), nil, i, i) // the second Get needs no lookup
			a.check(a.tags[(i+1)%3].Remove(t.Context(), "1"))
			a.want("1", "", memo.ErrInvalidated, i)
			a.want("1", "", node.ErrNotFound, i)
		}
		a.want("other", "kept", nil, 0)
		group, _ := a.nodes[1].Group("rows")
		if err := group.Remove(t.Context(), "other"); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("the removal of a key, which leaves its value, has returned %v", err)
		}
		a.check(group.Purge(t.Context()))
		a.want("other", "", node.ErrNotFound, 0)
	})
}

// The invalidation comes during the load.
func TestAsideServesNoFailedExpiredOrInvalidatedValue(t *testing.T) {
	withAsides(t, func(t *testing.T, a asides) {
		for key, end := range map[string]func(context.Context) error{
			"failed":      func(context.Context) error { return errDown },
			"invalidated": func(context.Context) error { return a.tags[1].Remove(t.Context(), "invalidated") },
			"expires": func(ctx context.Context) error {
				memo.SetTTL(ctx, time.Hour)
				return nil
			},
		} {
			got, err := a.on[0].Load(t.Context(), key, func(ctx context.Context) (string, error) {
				a.check(memo.Depend(ctx, key))
				return "read", end(ctx)
			})
			if got != "read" || errors.Is(err, errDown) != (key == "failed") {
				t.Errorf("%s: Load has returned %q, %v", key, got, err)
			}
			a.want(key, "", node.ErrNotFound, 0)
		}
	})
}

// stop makes a member unresponsive.
func (a asides) stop(member int) {
	a.net.Cut(func(from, to netip.Addr) bool { return from == addressOf(member) || to == addressOf(member) })
}

func TestAsideWaitsForAStoppedMemberOnlyUntilItsTimeout(t *testing.T) {
	withAsides(t, func(t *testing.T, a asides) {
		id := 0
		for a.nodes[0].Owners(memo.TagsGroup, "tag "+textOf(id), 1)[0].Name != a.nodes[2].Self().Name {
			id++
		}
		a.load(0, textOf(id), "first")
		a.stop(2)
		time.Sleep(time.Second) // until the lease of its copy of the tag has ended
		began := time.Now()
		a.want(textOf(id), "", context.DeadlineExceeded, 0)
		if took := time.Since(began); took != asideTimeout {
			t.Errorf("a Get took %v, want %v", took, asideTimeout)
		}
	})
}

func TestAsideDoesNotLoadIfItsOwnTagIsOnAStoppedMember(t *testing.T) {
	withAsides(t, func(t *testing.T, a asides) {
		owner := 0
		for a.nodes[owner].Self().Name != a.nodes[0].Owners(memo.TagsGroup, "cache rows", 1)[0].Name {
			owner++
		}
		a.stop(owner)
		began := time.Now()
		_, err := a.on[(owner+1)%3].Load(t.Context(), "1", func(context.Context) (string, error) {
			t.Error("the loader was called")
			return "", nil
		})
		if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took != asideTimeout {
			t.Errorf("Load has returned %v after %v, want a timeout after %v", err, took, asideTimeout)
		}
	})
}

func TestAsideGivesItsTagsToTheLoadThatUsesIt(t *testing.T) {
	withAsides(t, func(t *testing.T, a asides) {
		loads, row, rowErr := 0, "first", error(nil)
		pages := must(memo.New(a.tags[0], "pages", memo.Config[string, string]{
			Local: true,
			Load: func(ctx context.Context, key string) (string, error) {
				loads++
				if value, err := a.on[0].Get(ctx, key); err == nil {
					return value, nil
				}
				value, _ := a.on[0].Load(ctx, key, func(ctx context.Context) (string, error) {
					return row, errors.Join(memo.Depend(ctx, key), rowErr)
				})
				return value, nil
			},
		}))(t)
		wantPage := func(key, want string, wantLoads int) {
			t.Helper()
			loads = 0
			for range 2 {
				if got := must(pages.Get(t.Context(), key))(t); got != want {
					t.Errorf("page %s is %q, want %q", key, got, want)
				}
			}
			if loads != wantLoads {
				t.Errorf("page %s was loaded %d times, want %d", key, loads, wantLoads)
			}
		}
		a.load(0, "own", "first")
		for _, key := range []string{"own", "missing"} {
			row = "first"
			wantPage(key, "first", 1)
			row = "second"
			a.check(a.tags[2].Remove(t.Context(), key))
			wantPage(key, "second", 1)
		}
		rowErr = errDown
		wantPage("failed", "second", 2)
	})
}

func TestAsideFailsOnAMemberThatIsBehind(t *testing.T) {
	withAsides(t, func(_ *testing.T, a asides) {
		a.load(0, "own", "first")
		a.load(0, "other", "first")
		a.tags[0].Require("own", time.Now().Add(time.Second))
		time.Sleep(time.Second)
		a.want("own", "", memo.ErrBehind, 0, 0) // the second Get needs no lookup
		a.want("other", "first", nil, 0)
		a.tags[0].Require("own", time.Now().Add(time.Hour))
		a.want("own", "first", nil, 0)
	})
}

func TestAsideCloseReleasesItsValuesAndItsName(t *testing.T) {
	withAsides(t, func(t *testing.T, a asides) {
		a.load(0, "1", "first")
		a.check(a.on[0].Close())
		a.check(a.on[0].Close())
		_, _ = a.on[0].Load(t.Context(), "1", loaderOf("1", "after Close"))
		if got, err := a.on[0].Get(t.Context(), "1"); err == nil {
			t.Errorf("a closed cache has served %q", got)
		}
		must(memohook.NewAside(a.tags[0], asideConfig))(t)
	})
}

func TestAsideIsLeftOutOfTheStatistics(t *testing.T) {
	withAsides(t, func(t *testing.T, a asides) {
		a.want("1", "", node.ErrNotFound, 0)
		a.load(0, "1", "first")
		a.want("1", "first", nil, 0, 0)
		a.wantGets("rows", 0, nil)
		s := a.statsOf("rows")[0]
		hot, _ := hook.Of(a.nodes[0]).MostRequested(100)
		if largest := hook.Of(a.nodes[0]).Largest(100); s.OriginLoads > 0 || len(s.Misses)+len(hot)+len(largest) > 0 {
			t.Errorf("got %d loads, the misses %v, the hot keys %v and the largest %v", s.OriginLoads, s.Misses, hot, largest)
		}
	})
}
