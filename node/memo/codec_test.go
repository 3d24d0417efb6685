package memo_test

import (
	"context"
	"encoding/json"
	"errors"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

type account struct {
	Name string
	Hash string `json:"-"`
}

func loadAccount(context.Context, int) (account, error) { return account{"ann", "c0ffee"}, nil }

func TestLossyCodecWarnsOnceWithoutValue(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		accounts := must(memo.New(c.tags[0], "accounts", memo.Config[int, account]{Codec: node.JSON[account](), Load: loadAccount}))(t)
		time.Sleep(5 * time.Second)
		if got := must(accounts.GetMany(t.Context(), sequence(0, 50)))(t)[0]; got != (account{Name: "ann"}) {
			t.Errorf("got %+v, want what the codec decodes", got)
		}
		if c.log.count("memo_test.account.Hash") != 1 || !c.log.has(`"group":"accounts"`) || c.log.has("c0ffee") {
			t.Errorf("the log is:\n%s", &c.log.buf)
		}
	})
}

type fragile struct{ amount *int }

func (f fragile) Equal(other fragile) bool { return *f.amount == *other.amount }

func TestACheckThatPanicsOnlyWarns(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		amounts := caches(c, "amounts", func(int) memo.Config[int, fragile] {
			load := func(_ context.Context, id int) (fragile, error) { return fragile{&id}, nil }
			return memo.Config[int, fragile]{Codec: node.JSON[fragile](), Load: load}
		})
		if _, err := amounts[0].Get(t.Context(), 1); err != nil || !c.log.has("the value panics") {
			t.Errorf("got %v, and the log is:\n%s", err, &c.log.buf)
		}
	})
}

func TestALostFieldIsAnErrorOnEachMemberOfAStrictCache(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		for _, accounts := range caches(c, "accounts", func(int) memo.Config[int, account] {
			return memo.Config[int, account]{Strict: true, Load: loadAccount}
		}) {
			_, err := accounts.Get(t.Context(), 1)
			if !errors.Is(err, memo.ErrLossyCodec) || !strings.Contains(err.Error(), "account.Hash") || strings.Contains(err.Error(), "c0ffee") {
				t.Errorf("got %v", err)
			}
		}
	})
}

// deployed makes a cache of products on one node. It returns a function that reads them all.
func deployed[V comparable](c *cluster, i int, product V, codec node.Codec[V], loads *atomic.Int64) (read func(), cache *memo.Cache[int, V]) {
	cache = must(memo.New(c.tags[i], "products", memo.Config[int, V]{
		Codec: codec,
		Load:  func(context.Context, int) (V, error) { loads.Add(1); return product, nil },
	}))(c.t)
	return func() {
		c.t.Helper()
		for id := range products {
			if got, err := cache.Get(c.t.Context(), id); got != product || err != nil {
				c.t.Fatalf("member %d has got %+v, %v, want %+v", i, got, err, product)
			}
		}
	}, cache
}

const products = 60

type (
	oldProduct struct{ Name string }
	newProduct struct {
		Name  string
		Price int
	}
)

func TestTwoTypesShareACacheWithoutEvictingEachOther(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		readOld, old := deployed(c, 0, oldProduct{"tea"}, node.JSON[oldProduct](), &loads)
		readNew, _ := deployed(c, 1, newProduct{"tea", 450}, node.JSON[newProduct](), &loads)
		readOther, _ := deployed(c, 2, newProduct{"tea", 450}, node.JSON[newProduct](), &loads)
		time.Sleep(5 * time.Second)
		wantLoads := func(most int64) {
			t.Helper()
			for range 10 {
				readOld()
				readNew()
				readOther()
				time.Sleep(time.Second)
			}
			if got := loads.Swap(0); got > most {
				t.Errorf("%d products were loaded %d times, want at most %d", products, got, most)
			}
		}
		wantLoads(3 * products)
		wantLoads(0)
		c.check(old.Purge(t.Context()))
		if readNew(); loads.Load() < products {
			t.Errorf("the old type's purge has caused only %d loads", loads.Load())
		}
	})
}

func TestCallersOfAnotherTypeShareALoad(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		deployed(c, 0, oldProduct{"tea"}, node.JSON[oldProduct](), &loads)
		slow := must(memo.New(c.tags[1], "products", memo.Config[int, newProduct]{Load: func(context.Context, int) (newProduct, error) {
			loads.Add(1)
			// A caller that comes between the end of the load and the storing of its value loads
			// again. So the load ends between two callers.
			time.Sleep(time.Second + 2*time.Millisecond)
			return newProduct{"tea", 450}, nil
		}}))(t)
		time.Sleep(5 * time.Second)
		var callers sync.WaitGroup
		for i := range 500 {
			callers.Go(func() {
				if got, err := slow.Get(t.Context(), i%10); got.Price != 450 || err != nil {
					t.Errorf("got %+v, %v", got, err)
				}
			})
			time.Sleep(4 * time.Millisecond)
		}
		if callers.Wait(); loads.Load() > 20 {
			t.Errorf("10 products were loaded %d times", loads.Load())
		}
	})
}

func TestAMemberOffTheRingLoadsItsOwnType(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		var readOld func()
		left := make(chan struct{})
		leaver := nodetest.Start(t, 1, func(_ int, cfg *node.Config) {
			c.configure(len(c.nodes), cfg)
			cfg.Name = "leaver"
			cfg.BeforeClose = func(context.Context) { readOld(); close(left) }
		})[0]
		c.tags = append(c.tags, must(memo.NewTags(leaver, defaults))(t))
		readOld, _ = deployed(c, 3, oldProduct{"tea"}, node.JSON[oldProduct](), &loads)
		deployed(c, 0, newProduct{"tea", 450}, node.JSON[newProduct](), &loads)
		c.check(leaver.Join(t.Context(), c.nodes[0].Self().GossipAddr))
		time.Sleep(5 * time.Second)
		c.check(leaver.Leave(t.Context()))
		<-left
	})
}

func TestHandoffFromLastOldMemberIsReplacedOnce(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		readOld, _ := deployed(c, 0, oldProduct{"tea"}, node.JSON[oldProduct](), &loads)
		time.Sleep(5 * time.Second)
		readOld()
		readNew, _ := deployed(c, 1, newProduct{"tea", 450}, node.JSON[newProduct](), &loads)
		readOther, _ := deployed(c, 2, newProduct{"tea", 450}, node.JSON[newProduct](), &loads)
		time.Sleep(5 * time.Second)
		c.check(c.nodes[0].Leave(t.Context()))
		time.Sleep(5 * time.Second)
		loads.Store(0)
		for range 3 {
			readNew()
			readOther()
			time.Sleep(time.Minute)
		}
		if loads.Load() != products {
			t.Errorf("%d products were loaded %d times", products, loads.Load())
		}
	})
}

func TestAChangedCodecNeedsNoVersion(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		asText := node.Codec[string]{
			Marshal:   func(s string) ([]byte, error) { return []byte(s), nil },
			Unmarshal: func(b []byte) (string, error) { return strings.Trim(string(b), `"`), nil },
		}
		readText, _ := deployed(c, 0, "tea", asText, &loads)
		readJSON, _ := deployed(c, 1, "tea", node.JSON[string](), &loads)
		time.Sleep(5 * time.Second)
		readText()
		readJSON()
	})
}

func TestAKeyWithANewFieldNeedsNoVersion(t *testing.T) {
	type (
		oldKey struct{ Page int }
		newKey struct{ Page, Size int }
	)
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		old := must(memo.New(c.tags[0], "pages", memo.Config[oldKey, int]{Load: func(context.Context, oldKey) (int, error) { return 10, nil }}))(t)
		pages := must(memo.New(c.tags[1], "pages", memo.Config[newKey, int]{Load: func(_ context.Context, k newKey) (int, error) { return k.Size, nil }}))(t)
		time.Sleep(5 * time.Second)
		for page := range 20 {
			if got, err := pages.Get(t.Context(), newKey{page, 25}); got != 25 || err != nil {
				t.Fatalf("page %d: got %d, %v", page, got, err)
			}
			if got, err := old.Get(t.Context(), oldKey{page}); got != 10 || err != nil {
				t.Fatalf("page %d with the old key: got %d, %v", page, got, err)
			}
		}
	})
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestDecodedValuesStayWithinMaxBytesOfHeap(t *testing.T) {
	testenv.SkipUnderRace(t, "it measures the heap of one caller")
	const maxBytes, keys = 4 << 20, 1500
	rows := json.RawMessage("[" + strings.Repeat(`{"id":1000,"qty":2,"sku":"a1"},`, 49) + "{}]")
	n := must(node.New(node.Config{}))(t)
	defer n.Close()
	orders := must(memo.New(must(memo.NewTags(n, defaults))(t), "orders", memo.Config[int, []map[string]any]{
		GroupConfig: node.GroupConfig{MaxBytes: maxBytes},
		Load: func(context.Context, int) ([]map[string]any, error) {
			return node.JSON[[]map[string]any]().Unmarshal(rows)
		},
	}))(t)
	before := liveHeap()
	for id := range keys {
		must(orders.Get(t.Context(), id))(t)
	}
	full := liveHeap()
	if grown := full - before; grown > 2*maxBytes {
		t.Errorf("the heap has grown by %d bytes, want at most two times %d", grown, maxBytes)
	}

	// The growth gives no lower bound, because the nodes of earlier tests may be freed meanwhile.
	if err := orders.Close(); err != nil {
		t.Fatal(err)
	}
	if freed := full - liveHeap(); freed < maxBytes {
		t.Errorf("Close has freed %d bytes, want at least %d", freed, maxBytes)
	}
	runtime.KeepAlive(orders)
}
