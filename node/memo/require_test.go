package memo_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestADeadlineFailsOnlyTheValuesThatHaveItsTag(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := caches(c, "rows", func(int) memo.Config[int, int] {
			return memo.Config[int, int]{Load: func(ctx context.Context, id int) (int, error) {
				return id, memo.Depend(ctx, "feed "+textOf(id))
			}}
		})
		ofRows := func(name string, group node.GroupConfig) *memo.Cache[int, int] {
			return caches(c, name, func(i int) memo.Config[int, int] {
				return memo.Config[int, int]{GroupConfig: group, Load: rows[i].Get}
			})[0]
		}
		pages, patient := ofRows("pages", node.GroupConfig{}), ofRows("patient", node.GroupConfig{TTL: time.Hour, StaleIfError: 3 * time.Second})
		want := func(cache *memo.Cache[int, int], id int, want error) {
			t.Helper()
			for range 3 { // the later Gets are hits
				_, err := cache.Get(t.Context(), id)
				_, errOfMany := cache.GetMany(t.Context(), []int{id})
				if !errors.Is(err, want) || !errors.Is(errOfMany, want) {
					t.Fatalf("key %d: got %v and %v, want %v", id, err, errOfMany, want)
				}
			}
		}
		c.tags[0].Require("feed 2", time.Now().Add(time.Hour))
		c.tags[0].Require("feed 1", time.Now().Add(time.Second))
		for _, cache := range []*memo.Cache[int, int]{rows[0], pages, patient} {
			want(cache, 1, nil)
		}

		time.Sleep(time.Second)
		want(rows[0], 1, memo.ErrBehind)
		want(pages, 1, memo.ErrBehind)
		want(patient, 1, nil)
		want(pages, 2, nil)
		want(rows[1], 1, nil)

		time.Sleep(3 * time.Second)
		want(patient, 1, memo.ErrBehind)
		c.tags[0].Require("feed 1", time.Now().Add(2*time.Hour))
		want(pages, 1, nil)
	})
}

func TestAStampChangesWithEachInvalidationOfItsTag(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		c.bypassTransactions()
		stamps := caches(c, "stamps", func(int) memo.Config[int, []byte] {
			return memo.Config[int, []byte]{Load: func(ctx context.Context, _ int) ([]byte, error) {
				stamp, err := memohook.Stamp(ctx, "schema")
				return []byte(stamp), err
			}}
		})
		get := func(id int) string { return string(must(stamps[0].Get(t.Context(), id))(t)) }
		first := get(1)
		if get(2) != first {
			t.Error("two loads have got different stamps")
		}
		c.check(c.tags[1].Remove(t.Context(), "schema"))
		if get(1) == first {
			t.Error("the stamp has not changed")
		}
		if _, err := stamps[0].Get(beginTx(t.Context()), 1); !errors.Is(err, memo.ErrNoLoad) {
			t.Errorf("a bypassing Get has got %v, want ErrNoLoad", err)
		}
	})
}
