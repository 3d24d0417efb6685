package memo_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestTwoLayersMayCacheTheSameKey(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		single := func(ctx context.Context, member, id int) (int, error) {
			return r.on[member].GetOrLoad(ctx, id, func(ctx context.Context) (int, error) {
				r.check(memo.Depend(ctx, "inner"))
				return r.db.row(ctx, id)
			})
		}
		batch := func(ctx context.Context, member, id int) (int, error) {
			found, err := r.on[member].GetManyOrLoad(ctx, []int{id, id}, func(ctx context.Context, _ []int) (map[int]int, error) {
				r.check(memo.Depend(ctx, "inner"))
				value, err := r.db.row(ctx, id)
				return map[int]int{id: value}, err
			})
			return found[id], err
		}
		for i, inner := range []func(context.Context, int, int) (int, error){single, batch} {
			r.db.rows.Store(1, i)
			r.check(r.tags[0].Remove(t.Context(), "inner"))
			for member := range r.on { // the owner, and the others
				got, err := r.on[member].GetOrLoad(t.Context(), 1, func(ctx context.Context) (int, error) {
					return inner(ctx, member, 1)
				})
				if got != i || err != nil {
					t.Errorf("member %d got %d, %v, want %d", member, got, err, i)
				}
				r.stampede(1, i, 0, 1, 2)
				r.wantQueries(1)
				r.check(r.tags[0].Remove(t.Context(), "inner"))
			}
		}
	})
}

func TestACycleOfFunctionsFailsAtOnceOnEveryMember(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		for length, want := range map[int]string{1: `: rows "0" needs rows "0"`, 2: `: rows "0" needs rows "1" needs rows "0"`} {
			for _, cache := range r.on {
				var get func(context.Context, int) (int, error)
				get = func(ctx context.Context, id int) (int, error) {
					return cache.GetOrLoad(ctx, id, func(ctx context.Context) (int, error) { return get(ctx, (id+1)%length) })
				}
				began := time.Now()
				_, err := get(t.Context(), 0)
				if took := time.Since(began); !errors.Is(err, node.ErrCycle) || !strings.HasSuffix(fmt.Sprint(err), want) || took > time.Second {
					t.Errorf("a cycle of %d keys fails with %v after %v", length, err, took)
				}
			}
		}
	})
}

func TestTheContextOfAFunctionThatHasReturnedIsInNoCycle(t *testing.T) {
	withRowCaches(t, oneReplica, func(t *testing.T, r rowCaches) {
		var kept context.Context
		must(r.on[0].GetOrLoad(t.Context(), 1, func(ctx context.Context) (int, error) {
			kept = context.WithoutCancel(ctx)
			return 7, nil
		}))(t)
		if got, err := r.on[0].Get(kept, 1); got != 7 || err != nil {
			t.Errorf("Get = %d, %v", got, err)
		}
	})
}
