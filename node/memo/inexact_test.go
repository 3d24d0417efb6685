package memo_test

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/apipb"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/memo/internal/randomvalue"
)

// record has a place for each trait that JSON may lose.
type record struct {
	Name    string
	Hash    string `json:"-"`
	balance int
	Extra   any
	Score   float64  `json:",omitempty"`
	Roles   []string `json:",omitempty"`
	Seen    time.Time
	Debt    *big.Int
	Rate    *big.Float
	Owner   identified
}

// identified has a method Equal that would hide the loss of its secret.
type identified struct {
	ID     int
	secret string
}

func (a identified) Equal(b identified) bool { return a.ID == b.ID }

func TestGetReturnsExactlyLoadedValue(t *testing.T) {
	berlin := must(time.LoadLocation("Europe/Berlin"))(t)
	seen := time.Date(2027, time.March, 24, 9, 0, 0, 0, time.UTC)
	rows := []struct {
		record
		warning string // empty if the value is shared
	}{
		{record{Name: "ann", Extra: "text", Debt: big.NewInt(0)}, ""},
		{record{Seen: seen.Local()}, ""},
		{record{Seen: seen.In(berlin)}, ""},
		{record{Seen: seen.In(time.FixedZone("", 0))}, ""},
		{record{Hash: "c0ffee"}, "record.Hash"},
		{record{balance: 630}, "record.balance"},
		{record{Owner: identified{secret: "c0ffee"}}, "record.Owner.secret"},
		{record{Extra: 630}, "record.Extra (int became float64)"},
		{record{Name: "caf\xe9"}, "record.Name (not UTF-8)"},
		{record{Roles: []string{}}, "record.Roles (empty became nil)"},
		{record{Seen: seen.In(time.FixedZone("LMT", 3208))}, "record.Seen"},
		{record{Rate: big.NewFloat(1.5)}, "record.Rate.prec"},
		{record{Score: math.Round(-0.2)}, "record.Score (sign)"},
		{record{Score: math.Inf(1)}, "unsupported value"},
	}
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		records := caches(c, "records", func(int) memo.Config[int, record] {
			return memo.Config[int, record]{Load: func(_ context.Context, id int) (record, error) {
				loads.Add(1)
				return rows[id].record, nil
			}}
		})
		for id, row := range rows {
			wantLoads := int64(1)
			if row.warning != "" {
				wantLoads = int64(len(records))
			}
			for range 2 { // the second time after an invalidation
				for i := range 2 * len(records) {
					got, want := randomvalue.Dump(must(records[i%len(records)].Get(t.Context(), id))(t)), randomvalue.Dump(row.record)
					if got != want {
						t.Errorf("row %d is\n%s, want\n%s", id, got, want)
					}
				}
				if got := loads.Swap(0); got != wantLoads {
					t.Errorf("row %d was loaded %d times, want %d", id, got, wantLoads)
				}
				c.check(records[0].Remove(t.Context(), id))
			}
			if lines := c.log.count(row.warning); row.warning != "" && lines != len(records) {
				t.Errorf("%d warnings name %q, want one of each member", lines, row.warning)
			}
		}
		if c.log.has("c0ffee") {
			t.Error("the log has a hidden value")
		}
	})
}

func TestAHiddenFieldReachesNoOtherMember(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		accounts := caches(c, "accounts", func(int) memo.Config[int, account] { return memo.Config[int, account]{Load: loadAccount} })
		must(accounts[0].Get(t.Context(), 1))(t)
		group, _ := c.nodes[1].Group("accounts")
		stored := string(must(group.Get(t.Context(), "1"))(t).Data)
		if !strings.HasSuffix(stored, `{"Name":"ann"}`) || strings.Contains(stored, "c0ffee") {
			t.Errorf("the group has %q, want only what JSON encodes", stored)
		}
	})
}

func TestAValueIsSharedAgainOnceItIsExact(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		records := caches(c, "records", func(int) memo.Config[int, record] {
			return memo.Config[int, record]{Load: func(ctx context.Context, id int) (r record, err error) {
				r.balance, err = c.db.row(ctx, id)
				return r, err
			}}
		})
		// The first load after the change still skips the owner.
		for round, want := range []struct{ balance, loads int }{{5, 3}, {0, 3}, {0, 1}, {7, 3}} {
			c.db.rows.Store(1, want.balance)
			c.check(records[0].Remove(t.Context(), 1))
			for _, cache := range records {
				if got := must(cache.Get(t.Context(), 1))(t).balance; got != want.balance {
					t.Errorf("round %d: the balance is %d, want %d", round, got, want.balance)
				}
			}
			if loads := c.db.queries.Swap(0); loads != int64(want.loads) {
				t.Errorf("round %d: %d loads, want %d", round, loads, want.loads)
			}
		}
	})
}

func TestAnInexactValueKeepsItsStaleWindows(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		records := caches(c, "records", func(int) memo.Config[int, record] {
			return memo.Config[int, record]{
				GroupConfig: node.GroupConfig{TTL: 10 * time.Second, StaleFor: 10 * time.Second, StaleIfError: time.Hour},
				Load: func(ctx context.Context, id int) (r record, err error) {
					r.balance, err = c.db.row(ctx, id)
					return r, err
				},
			}
		})
		want := func(balance int) {
			t.Helper()
			for _, cache := range records {
				if got, err := cache.Get(t.Context(), 1); got.balance != balance || err != nil {
					t.Errorf("got %d, %v, want %d", got.balance, err, balance)
				}
			}
		}
		want(1)
		c.db.rows.Store(1, 2)
		time.Sleep(15 * time.Second)
		want(1) // while it is refreshed
		time.Sleep(time.Second)
		want(2)
		c.db.isDown.Store(true)
		time.Sleep(testenv.Size(30*time.Second, 30*time.Minute))
		want(2)
	})
}

func TestInexactValuesStayWithinMaxBytes(t *testing.T) {
	type page struct {
		once    sync.Once // the estimate does not look into such a struct
		Text    string
		Renders int `json:"-"`
	}
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var loads atomic.Int64
		pages := caches(c, "pages", func(int) memo.Config[int, *page] {
			return memo.Config[int, *page]{GroupConfig: node.GroupConfig{MaxBytes: 1 << 20}, Load: func(context.Context, int) (*page, error) {
				loads.Add(1)
				p := &page{Text: strings.Repeat("x", 100<<10)}
				p.once.Do(func() { p.Renders++ })
				return p, nil
			}}
		})[0]
		must(pages.GetMany(t.Context(), sequence(0, 30)))(t)
		loads.Store(0)
		must(pages.GetMany(t.Context(), sequence(0, 30)))(t)
		if loads.Load() < 20 {
			t.Errorf("only %d of 30 values were loaded again, although 10 fit", loads.Load())
		}
	})
}

func TestStrictKeepsRawJSONUnchanged(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const spaced = `{"a": "<"}`
		for _, documents := range caches(c, "documents", func(int) memo.Config[int, json.RawMessage] {
			load := func(context.Context, int) (json.RawMessage, error) { return json.RawMessage(spaced), nil }
			return memo.Config[int, json.RawMessage]{Strict: true, Load: load}
		}) {
			if got, err := documents.Get(t.Context(), 1); string(got) != spaced || err != nil {
				t.Errorf("got %s, %v", got, err)
			}
		}
	})
}

func TestAProtobufMessageStaysShared(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		message := &apipb.Api{Name: "shop", Methods: []*apipb.Method{{Name: "Buy"}}, Mixins: []*apipb.Mixin{}}
		must(proto.Marshal(message))(t) // it caches the size in unexported fields
		var loads atomic.Int64
		for _, apis := range caches(c, "apis", func(int) memo.Config[int, *apipb.Api] {
			return memo.Config[int, *apipb.Api]{Load: func(context.Context, int) (*apipb.Api, error) {
				loads.Add(1)
				return message, nil
			}}
		}) {
			if got := must(apis.Get(t.Context(), 1))(t); !proto.Equal(got, message) {
				t.Errorf("got %v", got)
			}
		}
		if loads.Load() != 1 || c.log.has(`"warn"`) {
			t.Errorf("%d loads, and a warning: %v", loads.Load(), c.log.has(`"warn"`))
		}
	})
}

var typesSeed = flag.Uint64("types-seed", 1, "chooses the types of TestRandomTypesComeBackAsTheyWereLoaded")

// A Cache needs its type at compile time, so this generates a test.
func TestRandomTypesComeBackAsTheyWereLoaded(t *testing.T) {
	testenv.Long(t)
	const types = 40
	var file strings.Builder
	file.WriteString("package property_test\n\nimport \"testing\"\n")
	file.WriteString("import \"github.com/p2pcache/p2pcache/node/memo/internal/randomvalue\"\n")
	for _, path := range randomvalue.Imports {
		fmt.Fprintf(&file, "import %q\n", path)
	}
	file.WriteString("var _ = []any{randomvalue.Fill, sql.Open, json.Valid, big.NewInt, netip.ParseAddr, time.Now}\n")
	r := rand.New(rand.NewPCG(*typesSeed, 0))
	for i := range types {
		fmt.Fprintf(&file, "func Test%d(t *testing.T) { check[%s](t, %d) }\n", i, randomvalue.NewType(r, 3).Source, r.Uint64())
	}
	generated, overlay := filepath.Join(t.TempDir(), "types_test.go"), filepath.Join(t.TempDir(), "overlay.json")
	replace := map[string]string{must(filepath.Abs("testdata/property/types_test.go"))(t): generated}
	must(0, os.WriteFile(generated, []byte(file.String()), 0o600))(t)
	must(0, os.WriteFile(overlay, must(json.Marshal(map[string]any{"Replace": replace}))(t), 0o600))(t)
	out, err := exec.CommandContext(t.Context(), "go", "test", "-v", "-vet=off", "-overlay", overlay, "./testdata/property").CombinedOutput()
	if passed := strings.Count(string(out), "--- PASS"); err != nil || passed != types {
		t.Errorf("%d of %d types have passed with -types-seed %d: %v\n%s", passed, types, *typesSeed, err, out)
	}
}
