package node_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// validated is an origin that is asked whether a value has changed.
type validated struct {
	value  string
	loads  int           // of whole values
	checks int           // of previous ones
	takes  time.Duration // a check
}

func (o *validated) load(ctx context.Context, _ string) (node.Value, error) {
	if v, ok := node.Previous(ctx); ok {
		o.checks++
		unchanged := v.String() == o.value
		if err := sleep(ctx, o.takes); err != nil {
			return node.Value{}, err
		}
		if unchanged {
			return node.Value{TTL: time.Hour}, node.ErrUnchanged
		}
	}
	o.loads++
	return node.Value{Data: []byte(o.value), TTL: time.Second}, nil
}

func (o *validated) want(t *testing.T, loads, checks int) {
	t.Helper()
	if o.loads != loads || o.checks != checks {
		t.Errorf("%d loads and %d checks, want %d and %d", o.loads, o.checks, loads, checks)
	}
}

func TestAnUnchangedValueGetsANewLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &validated{value: "630"}
		g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute})
		mustGet(t, g, "Tom", "630")
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630") // stale: it is checked in the background
		synctest.Wait()
		o.want(t, 1, 1)
		time.Sleep(time.Hour - time.Second)
		mustGet(t, g, "Tom", "630")
		o.want(t, 1, 1)
		o.value = "631"
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630")
		synctest.Wait()
		mustGet(t, g, "Tom", "631")
		o.want(t, 2, 2)
		time.Sleep(time.Hour)
		mustGet(t, g, "Tom", "631") // the old one is no longer held
		o.want(t, 3, 2)
	})
}

func TestPreviousReturnsOnlyWhatALoaderBrought(t *testing.T) {
	for name, write := range map[string]func(*node.Group) error{
		"Set": func(g *node.Group) error {
			return g.Set(context.Background(), "Tom", node.Value{Data: []byte("1"), TTL: time.Second})
		},
		"Remove": func(g *node.Group) error { return g.Remove(context.Background(), "Tom") },
		"Purge":  func(g *node.Group) error { return g.Purge(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &validated{value: "630"}
				g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute})
				mustGet(t, g, "Tom", "630")
				if err := write(g); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Second)
				_, _ = g.Get(t.Context(), "Tom")
				synctest.Wait()
				mustGet(t, g, "Tom", "630")
				o.want(t, 2, 0)
			})
		})
	}
}

func TestPreviousReturnsNothingThatWasLoadedWhileTheOriginLagged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &validated{value: "630"}
		g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute, OriginLag: 500 * time.Millisecond})
		if err := g.Remove(t.Context(), "Tom"); err != nil {
			t.Fatal(err)
		}
		mustGet(t, g, "Tom", "630")
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630")
		o.want(t, 2, 0)
	})
}

func TestAWriteDuringACheckHasTheValueLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &validated{value: "630", takes: time.Second}
		g := single(t, node.GroupConfig{Load: o.load, StaleFor: time.Minute})
		mustGet(t, g, "Tom", "630")
		time.Sleep(2 * time.Second)
		mustGet(t, g, "Tom", "630")
		synctest.Wait()
		o.value = "631"
		if err := g.Remove(t.Context(), "Tom"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		o.want(t, 2, 1)
		mustGet(t, g, "Tom", "631")
	})
}

func TestALoaderCannotKeepAValueThatItDidNotGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{}, node.ErrUnchanged
		}})
		var failed *node.OriginError
		if _, err := g.Get(t.Context(), "Tom"); !errors.As(err, &failed) || !errors.Is(err, node.ErrUnchanged) {
			t.Errorf("got %v, want the origin's error", err)
		}
	})
}

func TestAnExpiredValueIsKeptForItsLoader(t *testing.T) {
	for name, c := range map[string]struct {
		ttl   time.Duration
		lag   time.Duration
		after time.Duration // between the Gets
		kept  bool
	}{
		"after its life":           {ttl: time.Second, after: time.Hour, kept: true},
		"after a day":              {ttl: time.Second, after: 25 * time.Hour},
		"though it is not served":  {ttl: -1, kept: true},
		"unless the origin lagged": {ttl: -1, lag: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			loads, checks := 0, 0
			g := single(t, node.GroupConfig{OriginLag: c.lag, Load: func(ctx context.Context, _ string) (node.Value, error) {
				node.KeepForPrevious(ctx)
				if v, ok := node.Previous(ctx); ok && v.String() == "630" {
					checks++
					return node.Value{TTL: c.ttl}, node.ErrUnchanged
				}
				loads++
				return node.Value{Data: []byte("630"), TTL: c.ttl}, nil
			}})
			if err := g.Remove(t.Context(), "Tom"); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				mustGet(t, g, "Tom", "630")
				time.Sleep(c.after)
			}
			if c.kept && (loads != 1 || checks != 2) || !c.kept && (loads != 3 || checks != 0) {
				t.Errorf("%s: %d loads and %d checks", name, loads, checks)
			}
		})
	}
}

func TestAValueThatIsKeptForItsLoaderReplacesNoError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		down := false
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			if node.KeepForPrevious(ctx); down {
				return node.Value{}, errors.New("no origin")
			}
			return node.Value{Data: []byte("630"), TTL: time.Second}, nil
		}})
		mustGet(t, g, "Tom", "630")
		down = true
		time.Sleep(time.Second)
		if v, err := g.Get(t.Context(), "Tom"); err == nil {
			t.Errorf("%q was served after its life", v)
		}
	})
}
