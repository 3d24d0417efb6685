package origin_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// The confirmations of package objects return a value even while their origin is down.
func TestInconclusiveAnswersDoNotHideAFailingOrigin(t *testing.T) {
	o, _ := newOrigin(origin.Config{Load: func(ctx context.Context, key string) (origin.Value, error) {
		if key != "inconclusive" {
			return origin.Value{}, io.EOF
		}
		origin.CallOf(ctx).SetInconclusive()
		return origin.Value{}, nil
	}})
	for i := range 3 {
		o.Load(t.Context(), fmt.Sprint(i), nil)
		for range 10 {
			o.Load(t.Context(), "inconclusive", nil)
		}
	}
	if got, want := o.Failures(), (origin.Failures{Failed: 3, Calls: 3, IsDown: true, FailsMostly: true, LastError: "EOF"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestALongErrorKeepsItsTextButNoPartOfAPassword(t *testing.T) {
	for text, want := range map[string]string{
		strings.Repeat("語", 200):                               strings.Repeat("語", 170) + "...",
		"GET https://app:" + strings.Repeat("語", 200) + "@db/": "GET ...",
	} {
		o, _ := newOrigin(origin.Config{Load: func(context.Context, string) (origin.Value, error) {
			return origin.Value{}, errors.New(text)
		}})
		o.Load(t.Context(), "key", nil)
		if got := o.Failures().LastError; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// loadInTurn loads keys or batches, which are joined by "+". The first letter of a key says how its
// load ends, and what follows a slash is no part of its subject. "wait" lets ten seconds pass.
func loadInTurn(ctx context.Context, loads string) *origin.Origin {
	errs := map[byte]error{'f': io.EOF, 'e': io.ErrClosedPipe, 'o': origin.ErrOverloaded, 'n': origin.ErrNotFound}
	o, _ := newOrigin(origin.Config{
		Expected: []error{io.ErrClosedPipe},
		Subject:  func(key string) string { return strings.Split(key, "/")[0] },
		Delegate: func(context.Context, origin.Job) (origin.Output, bool) { return origin.Output{}, false },
		LoadMany: func(_ context.Context, keys []string) (results []origin.Result) {
			for _, key := range keys {
				results = append(results, origin.Result{Err: errs[key[0]]})
			}
			return results
		},
	})
	for batch := range strings.FieldsSeq(loads) {
		if batch == "wait" {
			time.Sleep(10 * time.Second)
			continue
		}
		o.LoadMany(ctx, strings.Split(batch, "+"), func(int, keystate.Answer, error) {})
	}
	return o
}

func TestAnOriginIsJudgedByDistinctKeys(t *testing.T) {
	for loads, want := range map[string]struct{ isListed, isCritical, doubts bool }{
		"f1 f2 f3":                   {true, true, true},
		"f1+f2+f3 f1+f2+f3 f1+f2+f3": {true, true, true},
		"f1 e1 f2 o1 f3":             {true, true, true},
		"f1 f1 f1 f1 f2 f2 f2":       {},
		"f1/a f1/b f1/c":             {},
		"f1 v1 f1 v2 f1 v3 f1":       {},
		"n1+f1 n2+f1 n3+f1":          {},
		"e1+f1 e2+f1 e3+f1":          {},
		"f1+f2+f3":                   {},
		"f1 f2 f3 v1 wait f1 f1 f1":  {},
		"f1 wait":                    {isListed: true},
		"f1 v1 f1 wait":              {isListed: true},
		"f1 wait v1":                 {},
		"e1 o1 wait":                 {},
		"e1 e2 e3 e4 f1":             {isListed: true},
		"o1 o2 o3 o4":                {isListed: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := loadInTurn(t.Context(), loads)
			f := o.Failures()
			if (f.Failed > 0) != want.isListed || (f.IsDown || f.FailsMostly) != want.isCritical {
				t.Errorf("%s: got %+v, want %+v", loads, f, want)
			}
			if o.Doubts() != want.doubts || (o.State() == origin.Failing) != want.doubts {
				t.Errorf("%s: the state is %v, and doubts is %v", loads, o.State(), o.Doubts())
			}
		})
	}
}
