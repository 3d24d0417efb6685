package memo_test

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

const asideTimeout = 30 * time.Millisecond

// asides has an Aside called "rows" on each member. Each value has its key as a tag.
type asides struct {
	*cluster
	on []*memo.Aside[string]
}

func withAsides(t *testing.T, cfg memo.AsideConfig[string], test func(t *testing.T, a asides)) {
	t.Helper()
	cfg.Timeout = asideTimeout
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		a := asides{cluster: c}
		for _, tags := range c.tags {
			a.on = append(a.on, must(memo.NewAside(tags, "rows", cfg))(t))
		}
		time.Sleep(5 * time.Second) // until the members know of the groups
		test(t, a)
	})
}

var sharedAsJSON = memo.AsideConfig[string]{Codec: node.JSON[string]()}

func loaderOf(key, value string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) { return value, memo.Depend(ctx, key) }
}

// load loads a value on a member, and waits until it is shared.
func (a asides) load(member int, key, value string) {
	a.t.Helper()
	if got := must(a.on[member].Load(a.t.Context(), key, loaderOf(key, value)))(a.t); got != value {
		a.t.Errorf("Load has returned %q, want %q", got, value)
	}
	time.Sleep(time.Second)
}

func (a asides) want(key, value string, wantErr error, members ...int) {
	a.t.Helper()
	for _, i := range members {
		if got, err := a.on[i].Get(a.t.Context(), key); got != value || !errors.Is(err, wantErr) {
			a.t.Errorf("member %d has got %q, %v for %s, want %q, %v", i, got, err, key, value, wantErr)
		}
	}
}

// keyOwnedBy returns a key whose shared value and whose tag belong to some members.
func (a asides) keyOwnedBy(ofValue, ofTag int) string {
	isOwner := func(member int, group, key string) bool {
		return a.nodes[0].Owners(group, key, 1)[0].Name == a.nodes[member].Self().Name
	}
	for id := 0; ; id++ {
		key := textOf(id)
		if isOwner(ofValue, "rows.shared", key) && isOwner(ofTag, memo.TagsGroup, "tag "+key) {
			return key
		}
	}
}

func TestAsideSharesAValueThroughItsOwner(t *testing.T) {
	withAsides(t, sharedAsJSON, func(t *testing.T, a asides) {
		key := a.keyOwnedBy(1, 2)
		a.want(key, "", node.ErrNotFound, 0, 1, 2)
		a.load(0, key, "first")
		if _, err := a.on[2].GetLocal(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("GetLocal has asked the owner: %v", err)
		}
		a.want(key, "first", nil, 0, 1, 2)
		if got := must(a.on[2].GetLocal(t.Context(), key))(t); got != "first" {
			t.Errorf("the member has kept %q of the owner's value", got)
		}
	})
}

func TestAsideSharesNothingThatItCannotEncodeOrDecode(t *testing.T) {
	noMarshal, noUnmarshal := sharedAsJSON, sharedAsJSON
	noMarshal.Codec.Marshal = func(string) ([]byte, error) { return nil, errDown }
	noUnmarshal.Codec.Unmarshal = func([]byte) (string, error) { return "", errDown }
	for _, cfg := range []memo.AsideConfig[string]{{}, noMarshal, noUnmarshal} {
		withAsides(t, cfg, func(_ *testing.T, a asides) {
			a.load(0, "1", "first")
			a.want("1", "first", nil, 0)
			a.want("1", "", node.ErrNotFound, 1, 2)
		})
	}
}

func TestAsideValuesAreInvalidatedOnAllMembers(t *testing.T) {
	withAsides(t, sharedAsJSON, func(t *testing.T, a asides) {
		a.load(0, "other", "kept")
		for i := range a.on {
			a.load(i, "1", textOf(i))
			a.want("1", textOf(i), nil, 0, 1, 2, 0, 1, 2) // the later Gets are local hits
			a.check(a.tags[(i+1)%3].Remove(t.Context(), "1"))
			a.want("1", "", node.ErrNotFound, 0, 1, 2)
		}
		a.want("other", "kept", nil, 0, 1, 2)
		for _, name := range []string{"rows", "rows.shared"} {
			group, _ := a.nodes[0].Group(name)
			if err := group.Remove(t.Context(), "other"); !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("the removal of a key from %s, which leaves its value, has returned %v", name, err)
			}
		}
		a.check(a.on[1].Purge(t.Context()))
		a.want("other", "", node.ErrNotFound, 0, 1, 2)
	})
}

// The invalidation comes during the load.
func TestAsideServesNoFailedExpiredOrInvalidatedValue(t *testing.T) {
	withAsides(t, sharedAsJSON, func(t *testing.T, a asides) {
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
			time.Sleep(time.Second)
			a.want(key, "", node.ErrNotFound, 0, 1, 2)
		}
	})
}

// stop makes a member unresponsive.
func (a asides) stop(member int) {
	a.net.Cut(func(from, to netip.Addr) bool { return from == addressOf(member) || to == addressOf(member) })
}

func TestAsideWaitsForAStoppedMemberOnlyUntilItsTimeout(t *testing.T) {
	withAsides(t, sharedAsJSON, func(t *testing.T, a asides) {
		withoutValue, withoutTag := a.keyOwnedBy(2, 1), a.keyOwnedBy(1, 2)
		a.load(1, withoutValue, "first")
		a.load(1, withoutTag, "first")
		a.stop(2)
		for _, key := range []string{withoutValue, withoutTag} {
			began := time.Now()
			a.want(key, "", context.DeadlineExceeded, 0)
			if took := time.Since(began); took != asideTimeout {
				t.Errorf("a Get took %v, want %v", took, asideTimeout)
			}
		}
	})
}

func TestAsideDoesNotLoadIfItsOwnTagIsOnAStoppedMember(t *testing.T) {
	withAsides(t, sharedAsJSON, func(t *testing.T, a asides) {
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
	withAsides(t, sharedAsJSON, func(t *testing.T, a asides) {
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
		a.load(1, "shared", "first")
		for _, key := range []string{"own", "shared", "missing"} {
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
	withAsides(t, sharedAsJSON, func(_ *testing.T, a asides) {
		a.load(0, "own", "first")
		a.load(1, "shared", "first")
		a.load(0, "other", "first")
		for _, key := range []string{"own", "shared"} {
			a.tags[0].Require(key, time.Now().Add(time.Second))
			time.Sleep(time.Second)
			a.want(key, "", memo.ErrBehind, 0, 0, 0) // the later Gets need no lookup
			a.want(key, "first", nil, 1, 2)
			a.want("other", "first", nil, 0)
			a.tags[0].Require(key, time.Now().Add(time.Hour))
			a.want(key, "first", nil, 0)
		}
	})
}

func TestAsideCloseReleasesItsValuesAndNames(t *testing.T) {
	withAsides(t, sharedAsJSON, func(t *testing.T, a asides) {
		key := a.keyOwnedBy(1, 1)
		a.load(0, key, "first")
		must(a.on[0].Load(t.Context(), "being shared", loaderOf("being shared", "first")))(t)
		a.check(a.on[0].Close())
		a.check(a.on[0].Close())
		synctest.Wait()
		_, _ = a.on[0].Load(t.Context(), key, loaderOf(key, "after Close"))
		if got, err := a.on[0].Get(t.Context(), key); err == nil {
			t.Errorf("a closed cache has served %q", got)
		}
		a.on[0] = must(memo.NewAside(a.tags[0], "rows", sharedAsJSON))(t)
		time.Sleep(5 * time.Second)
		a.want(key, "first", nil, 0, 1, 2)
	})
}

func TestAsideCountsEachGetOnceAndOnlyInItsOwnGroup(t *testing.T) {
	opaque, auxiliary := sharedAsJSON, sharedAsJSON
	opaque.OpaqueKeys = true
	auxiliary.Auxiliary = true
	type counts struct{ local, peer, origin, loads, causes, hotKeys, largest uint64 }
	for name, test := range map[string]struct {
		cfg  memo.AsideConfig[string]
		want counts
	}{
		"plain":     {sharedAsJSON, counts{local: 4, peer: 2, origin: 1, loads: 1, hotKeys: 3}},
		"opaque":    {opaque, counts{local: 4, peer: 2, origin: 1, loads: 1}},
		"auxiliary": {auxiliary, counts{}},
	} {
		withAsides(t, test.cfg, func(t *testing.T, a asides) {
			a.want("1", "", node.ErrNotFound, 0)
			a.load(0, "1", "first")
			a.want("1", "first", nil, 0, 1, 2, 0, 1, 2)
			var got counts
			for _, s := range append(a.statsOf("rows"), a.statsOf("rows.shared")...) {
				got.local += s.Gets[node.SourceLocal]
				got.peer += s.Gets[node.SourcePeer]
				got.origin += s.Gets[node.SourceOrigin]
				got.loads += s.OriginLoads
				got.causes += uint64(len(s.Misses))
			}
			for _, n := range a.nodes {
				hot, _ := n.MostRequested(100)
				got.hotKeys += uint64(len(hot))
				got.largest += uint64(len(n.Largest(100)))
			}
			if got != test.want {
				t.Errorf("%s: got %+v, want %+v", name, got, test.want)
			}
		})
	}
}
