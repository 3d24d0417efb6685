package memo_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestInvalidationReloadsEachDependentOnce(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(defaults, defaults)
		c.db.delay.Store(int64(10 * time.Millisecond))
		s.wantPage(span{0, 50}, "50")
		s.wantPage(span{50, 60}, "10")
		s.wantLoads(60, 2, 2)
		s.update(7, 11)
		s.wantPage(span{0, 50}, "60")
		s.wantPage(span{50, 60}, "10")
		s.wantLoads(1, 1, 1)

		c.check(c.tags[0].Remove(t.Context(), "sums"))
		s.wantPage(span{0, 50}, "60")
		s.wantLoads(0, 1, 1)

		c.db.rows.Store(8, 2)
		c.check(s.rows[1].Purge(t.Context()))
		s.wantPage(span{0, 50}, "61")
		s.wantLoads(50, 1, 1)
	})
}

func TestAMissingKeyIsADependency(t *testing.T) {
	for _, negativeTTL := range []time.Duration{0, time.Hour} {
		inCluster(t, defaults, func(t *testing.T, c *cluster) {
			s, key := c.shop(node.GroupConfig{NegativeTTL: negativeTTL}, defaults), span{missingFrom - 1, missingFrom + 1}
			c.db.delay.Store(int64(time.Millisecond))
			s.wantPage(key, "1")
			time.Sleep(time.Minute)
			s.wantPage(key, "1")
			s.wantLoads(2, 1, 1)
			if _, err := s.rows[0].Get(t.Context(), missingFrom); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("got %v, want that the row is not found", err)
			}
			if asked := c.db.queries.Load() > 0; asked != (negativeTTL == 0) {
				t.Errorf("with a NegativeTTL of %v, the database was asked again: %v", negativeTTL, asked)
			}
			s.update(missingFrom, 5)
			s.wantPage(key, "6")
		})
	}
}

func TestValueExpiresWithItsDependencies(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{TTL: time.Minute}, node.GroupConfig{TTL: time.Hour})
		must(s.rows[0].Get(t.Context(), 0))(t)
		time.Sleep(40 * time.Second)
		s.wantPage(span{0, 2}, "2")
		c.db.rows.Store(0, 5)
		time.Sleep(10 * time.Second)
		s.wantPage(span{0, 2}, "2")
		time.Sleep(10*time.Second + 5*time.Millisecond)
		s.wantPage(span{0, 2}, "6")
	})
}

func TestAValueThatIgnoresAnErrorIsNotServedAgain(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(defaults, defaults)
		lenient := caches(c, "lenient", func(i int) memo.Config[int, int] {
			return memo.Config[int, int]{Load: func(ctx context.Context, id int) (int, error) {
				n, _ := s.rows[i].Get(ctx, id)
				return n, nil
			}}
		})
		for want, isDown := range []bool{true, false} {
			c.db.isDown.Store(isDown)
			if got := must(lenient[0].Get(t.Context(), 1))(t); got != want {
				t.Errorf("got %d, want %d", got, want)
			}
		}
	})
}

func TestEachNodeServesItsOwnVersionAndRemovesAll(t *testing.T) {
	type oldKey struct{ ID int32 }
	type newKey struct {
		Language string
		ID       int64
	}
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var state atomic.Int64
		old := must(memo.New(c.tags[0], "rows", memo.Config[oldKey, int64]{
			Load: func(context.Context, oldKey) (int64, error) { return state.Load(), nil },
		}))(t)
		next := must(memo.New(c.tags[1], "rows", memo.Config[newKey, string]{
			Version: "2", Load: func(context.Context, newKey) (string, error) { return fmt.Sprint("state ", state.Load()), nil },
		}))(t)
		ctx := t.Context()
		for want, remove := range []func() error{
			func() error { return old.Remove(ctx, oldKey{1}) },
			func() error { return next.Remove(ctx, newKey{ID: 1}) },
			func() error { return old.Purge(ctx) },
			func() error { return nil },
		} {
			a, b := must(old.Get(ctx, oldKey{1}))(t), must(next.Get(ctx, newKey{ID: 1}))(t)
			if a != int64(want) || b != fmt.Sprint("state ", want) {
				t.Errorf("got %d and %q, want state %d", a, b, want)
			}
			state.Add(1)
			c.check(remove())
		}
		if groups := c.nodes[1].Stats().Groups; len(groups) != 2 || groups[0].Name != memo.TagsGroup || groups[1].Name != "rows@2" {
			t.Errorf("the groups are %+v", groups)
		}
	})
}

func alone(t testing.TB) *memo.Tags {
	return must(memo.NewTags(nodetest.Start(t, 1)[0], node.GroupConfig{}))(t)
}

func echo[K comparable](_ context.Context, key K) (K, error) { return key, nil }

// counting is JSON that counts what it decodes.
func counting[V any](decoded *atomic.Int64) node.Codec[V] {
	codec := node.JSON[V]()
	codec.Unmarshal = func(data []byte) (V, error) { decoded.Add(1); return node.JSON[V]().Unmarshal(data) }
	return codec
}

func TestAHitDecodesAndAllocatesNothing(t *testing.T) {
	var decoded atomic.Int64
	c := must(memo.New(alone(t), "spans", memo.Config[span, span]{Load: echo[span], Codec: counting[span](&decoded)}))(t)
	key, least := span{1000, 2000}, 1000.0
	for range 10 { // gossip allocates too
		least = min(least, testing.AllocsPerRun(100, func() {
			if got, err := c.Get(t.Context(), key); got != key || err != nil {
				t.Fatal(got, err)
			}
		}))
	}
	if must(c.GetMany(t.Context(), []span{key}))(t); least > 0 || decoded.Load() != 1 {
		t.Errorf("%v allocations, and %d values were decoded", least, decoded.Load())
	}
}

func TestLoadManyGetsTheKeysOfAGetManyTogether(t *testing.T) {
	var calls atomic.Int64
	var failure error
	c := must(memo.New(alone(t), "rows", memo.Config[int, int]{LoadMany: func(_ context.Context, ids []int) (map[int]int, error) {
		if calls.Add(1); !slices.Contains(ids, 2) && errors.As(failure, new(node.KeyErrors)) {
			return nil, nil
		}
		return map[int]int{1: 10, 2: 20}, failure
	}}))(t)
	for _, test := range []struct {
		failure    error
		want       string
		wantErrors int
	}{
		{nil, "map[1:10 2:20]", 0},
		{nil, "map[1:10 2:20]", 0}, // both are outdated
		{node.KeyErrors{"2": errDown}, "map[1:10]", 1},
		{node.KeyErrors{"row 2": errDown}, "map[]", 2},
		{errDown, "map[]", 3},
	} {
		failure = test.failure
		got, err := c.GetMany(t.Context(), []int{1, 2, 3})
		if fmt.Sprint(got) != test.want || strings.Count(fmt.Sprint(err), errDown.Error()) != test.wantErrors {
			t.Errorf("with %v: got %v, %v", failure, got, err)
		}
		if n := calls.Swap(0); n > 2 { // one for the missing key, and one for those that are outdated
			t.Errorf("with %v: %d calls", failure, n)
		}
		if err := c.Purge(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// They fail no outer value.
func TestOptionalTagsAreCappedAtHalfOfLimit(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const perCall = memo.MaxTags / 4
		part := must(memo.New(c.tags[0], "part", memo.Config[int, int]{Load: func(ctx context.Context, key int) (count int, err error) {
			for err == nil && memohook.AllowOptionalTags(ctx) {
				tags := make([]string, perCall)
				for i := range tags {
					tags[i] = fmt.Sprint(key, "/", count+i)
				}
				count, err = count+perCall, memo.Depend(ctx, tags...)
			}
			return count, err
		}}))(t)
		outer := must(memo.New(c.tags[0], "outer", memo.Config[int, int]{Load: func(ctx context.Context, _ int) (int, error) {
			counts, err := part.GetMany(ctx, []int{1, 2})
			return counts[1] + counts[2], err
		}}))(t)
		if got, err := outer.Get(t.Context(), 0); got != memo.MaxTags || err != nil {
			t.Errorf("got %d optional tags, %v; want %d", got, err, memo.MaxTags)
		}
	})
}

func TestTagLimitIsPerValue(t *testing.T) {
	inCluster(t, defaults, testTheLimitOfTags) // in real time, a busy machine would exceed LoadTimeout
}

func testTheLimitOfTags(t *testing.T, c *cluster) {
	tags := c.tags[0]
	tagged := must(memo.New(tags, "tagged", memo.Config[span, span]{Strict: true, Load: echo[span], Tags: func(key span) (tags []string) {
		for i := key.From; i < key.To; i++ {
			tags = append(tags, strconv.Itoa(i))
		}
		return tags
	}}))(t)
	outer := must(memo.New(tags, "outer", memo.Config[span, span]{LoadMany: tagged.GetMany}))(t)
	const half = memo.MaxTags / 2
	if _, err := outer.Get(t.Context(), span{0, 2 * half}); !errors.Is(err, memo.ErrTooManyTags) {
		t.Errorf("got %v, want that there are too many tags", err)
	}
	got, _ := outer.GetMany(t.Context(), []span{{0, half}, {half, 2 * half}})
	if len(got) != 2 {
		t.Errorf("got %v, want the two values that have few enough", got)
	}
}

func errorOf[K comparable](tags *memo.Tags, name string, cfg memo.Config[K, K]) error {
	if cfg.Load == nil && name != "no load" {
		cfg.Load = echo[K]
	}
	_, err := memo.New(tags, name, cfg)
	return err
}

func TestNewSaysWhatItRefuses(t *testing.T) {
	tags := alone(t)
	type ints = memo.Config[int, int]
	type zone struct{ name string } //nolint:unused // New must refuse it
	for want, err := range map[string]error{
		"*int is not a string":                 errorOf(tags, "a", memo.Config[*int, *int]{}),
		"interface {} is not a string":         errorOf(tags, "a", memo.Config[struct{ A [1]any }, struct{ A [1]any }]{}),
		"name of memo_test.zone is unexported": errorOf(tags, "a", memo.Config[struct{ L [1]zone }, struct{ L [1]zone }]{}),
		`contain "@"`:                          errorOf(tags, "a@b", ints{}),
		"tags must not be nil":                 errorOf(nil, "a", ints{}),
		"OriginLag (1s) must not exceed":       errorOf(tags, "a", ints{GroupConfig: node.GroupConfig{OriginLag: time.Second}}),
		"MaxKeyBytes must be positive":         errorOf(tags, "a", ints{GroupConfig: node.GroupConfig{MaxKeyBytes: -1}}),
		"both Marshal and Unmarshal":           errorOf(tags, "a", ints{Codec: node.Codec[int]{Marshal: node.JSON[int]().Marshal}}),
		`group "memo-tags" already exists`:     errorOf(tags, memo.TagsGroup, ints{}),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestKeysHaveAnyBytesButNoNaN(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		texts := caches(c, "texts", func(int) memo.Config[string, []byte] {
			return memo.Config[string, []byte]{Load: func(_ context.Context, key string) ([]byte, error) { loads.Add(1); return []byte(key), nil }}
		})
		keys := []string{"", "?", "?=", "\xff\x00", "\xfe\x00", "!0123456789abcdefkey", strings.Repeat("k", node.DefaultMaxKeyBytes)}
		for range 2 {
			for i, key := range keys {
				if got := must(texts[i%3].Get(t.Context(), key))(t); string(got) != key {
					t.Errorf("%q has come back as %q", key, got)
				}
			}
			c.check(texts[0].Remove(t.Context(), append(keys, keys[6]+"k")...))
		}
		if loads.Load() != int64(2*len(keys)) {
			t.Errorf("%d loads, want two of each key", loads.Load())
		}
		floats := must(memo.New(c.tags[0], "floats", memo.Config[float64, float64]{Load: echo[float64]}))(t)
		if _, err := floats.Get(t.Context(), math.NaN()); !strings.Contains(fmt.Sprint(err), "must not contain NaN") {
			t.Errorf("got %v for NaN", err)
		}
	})
}

func TestAClosedCacheFailsAndFreesItsName(t *testing.T) {
	tags, cfg := alone(t), memo.Config[int, int]{Load: echo[int]}
	for range 2 {
		c := must(memo.New(tags, "rows", cfg))(t)
		must(c.Get(t.Context(), 1))(t)
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Get(t.Context(), 1); !errors.Is(err, node.ErrClosed) {
			t.Errorf("got %v after Close", err)
		}
	}
}
