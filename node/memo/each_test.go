package memo_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
)

// eachCache has the keys 1 to 3, of which 3 is not found. It records the keys that it loads.
type eachCache[K ~int] struct {
	*memo.Cache[K, int]
	tags   *memo.Tags
	loaded []K
}

func newEachCache[K ~int](t *testing.T, depend func(context.Context, []K) error) *eachCache[K] {
	c := &eachCache[K]{tags: alone(t)}
	c.Cache = must(memo.New(c.tags, "rows", memo.Config[K, int]{
		GroupConfig: node.GroupConfig{NegativeTTL: 1 << 50, LoadTimeout: time.Hour},
		Strict:      true,
		LoadMany: func(ctx context.Context, ids []K) (map[K]int, error) {
			c.loaded = append(c.loaded, ids...)
			return map[K]int{1: 1, 2: 2}, depend(ctx, ids)
		},
	}))(t)
	must(c.GetMany(t.Context(), []K{1, 2, 3}))(t)
	return c
}

func (c *eachCache[K]) wantReloads(t *testing.T, tag string, want ...K) {
	t.Helper()
	if err := c.tags.Remove(t.Context(), tag); err != nil {
		t.Fatal(err)
	}
	c.loaded = nil
	must(c.GetMany(t.Context(), []K{1, 2, 3}))(t)
	slices.Sort(c.loaded)
	if !slices.Equal(c.loaded, want) {
		t.Errorf("after an invalidation of %q: loaded %d, want %d", tag, c.loaded, want)
	}
}

func TestDependEachGivesAValueOnlyTheTagsOfItsKey(t *testing.T) {
	for tag, want := range map[string][]int{
		"none": nil, "one": {1}, "missing": {3}, "both": {1, 2}, "later": {2}, "no key": {1, 2, 3},
	} {
		c := newEachCache(t, func(ctx context.Context, _ []int) error {
			first := map[string][]string{
				"1": {"one", "both", "one"}, "2": {"both"}, "3": {"missing"}, "9": {"no key"},
			}
			second := map[string][]string{"2": {"later"}}
			return errors.Join(memo.DependEach(ctx, first), memo.DependEach(ctx, second))
		})
		c.wantReloads(t, tag, want...)
	}
}

type parity int

func (p parity) String() string { return fmt.Sprint(int(p) % 2) }

func TestKeysThatPrintAlikeShareTheTagsOfDependEach(t *testing.T) {
	c := newEachCache(t, func(ctx context.Context, _ []parity) error {
		return memo.DependEach(ctx, map[string][]string{"1": {"odd"}, "0": {"even"}})
	})
	c.wantReloads(t, "odd", 1, 3)
}

func TestDependEachInALoadGivesTheValueAllTags(t *testing.T) {
	tagsByKey := map[string][]string{"1": {"one"}, "2": {"two"}}
	if err := memo.DependEach(t.Context(), tagsByKey); !errors.Is(err, memo.ErrNoLoad) {
		t.Errorf("outside of a Load: got %v, want ErrNoLoad", err)
	}
	tags, loads := alone(t), 0
	c := must(memo.New(tags, "rows", memo.Config[int, int]{
		Load: func(ctx context.Context, _ int) (int, error) {
			loads++
			return loads, memo.DependEach(ctx, tagsByKey)
		},
	}))(t)
	for i, tag := range []string{"none", "one", "two"} {
		if err := tags.Remove(t.Context(), tag); err != nil {
			t.Fatal(err)
		}
		if got := must(c.Get(t.Context(), 1))(t); got != i+1 {
			t.Errorf("after an invalidation of %q: got load %d, want %d", tag, got, i+1)
		}
	}
	tags.SetBypass(func(context.Context) bool { return true })
	must(c.Get(t.Context(), 1))(t)
}

func TestMaxTagsAppliesPerValueOfDependEach(t *testing.T) {
	perKey := memo.MaxTags / 2
	c := newEachCache(t, func(ctx context.Context, ids []int) error {
		tagsByKey := make(map[string][]string)
		for _, id := range ids {
			index := fmt.Sprint(id)
			for i := range perKey {
				tagsByKey[index] = append(tagsByKey[index], fmt.Sprintf("%d/%d", id, i))
			}
		}
		return memo.DependEach(ctx, tagsByKey)
	})
	if len(c.loaded) != 3 {
		t.Errorf("loaded %d, want each key once", c.loaded)
	}
	perKey = memo.MaxTags
	if _, err := c.Get(t.Context(), 4); !errors.Is(err, memo.ErrTooManyTags) {
		t.Errorf("got %v, want ErrTooManyTags", err)
	}
}

func TestIsBatchAcceptsOnlyTheSliceOfTheLoader(t *testing.T) {
	newEachCache(t, func(ctx context.Context, ids []int) error {
		check := func(what string, got, want bool) {
			if got != want {
				t.Errorf("%s: got %t, want %t", what, got, want)
			}
		}
		check("the slice", memohook.IsBatch(ctx, ids), true)
		check("its end", memohook.IsBatch(ctx, ids[len(ids)-1:]), true)
		check("a copy", memohook.IsBatch(ctx, slices.Clone(ids)), false)
		check("another type", memohook.IsBatch(ctx, []string{"1"}), false)
		check("another context", memohook.IsBatch(t.Context(), ids), false)
		slices.Reverse(ids)
		check("reordered", memohook.IsBatch(ctx, ids), true)
		ids[0] = 9
		check("overwritten", memohook.IsBatch(ctx, ids), false)
		return nil
	})
}
