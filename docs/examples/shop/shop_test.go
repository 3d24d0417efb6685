package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// replica is one of several shops with the same database.
type replica struct {
	node             *node.Node
	shop             *shop
	customers, staff http.Handler
}

func open(t *testing.T, count int) (replicas []replica) {
	t.Helper()
	db, err := openCatalog(filepath.Join(t.TempDir(), "shop.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	for _, n := range nodetest.Start(t, count) {
		s, err := newShop(n, db)
		if err != nil {
			t.Fatal(err)
		}
		replicas = append(replicas, replica{n, s, s.forCustomers(), s.forStaff(nodeadmin.Handler(n))})
	}
	return replicas
}

func ask(h http.Handler, method, path, body string) (int, string) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w.Code, w.Body.String()
}

func change(t *testing.T, r replica, id, document string) {
	t.Helper()
	if code, text := ask(r.staff, "PUT", "/products/"+id, document); code != http.StatusNoContent {
		t.Fatalf("change %s: %d %s", id, code, text)
	}
}

func TestEveryReplicaShowsAChangeAtOnce(t *testing.T) {
	replicas := open(t, 3)
	show := func(want int, texts ...string) {
		t.Helper()
		for _, r := range replicas {
			code, page := ask(r.customers, "GET", "/products/kettle", "")
			for _, text := range texts {
				if code != want || !strings.Contains(page, text) {
					t.Errorf("%s: %d %s; want %d and %q", r.node.Self().Name, code, page, want, text)
				}
			}
		}
	}
	show(http.StatusNotFound, "not found")
	change(t, replicas[0], "cup", `{"name":"Cup","cents":300}`)
	change(t, replicas[1], "kettle", `{"name":"Kettle <1 l>","cents":2900,"goes_with":["cup","gone"]}`)
	show(http.StatusOK, "Kettle &lt;1 l&gt;", "2900 cents", `<a href="/products/cup">Cup</a>, 300 cents`)
	change(t, replicas[2], "cup", `{"name":"Mug","cents":400}`)
	show(http.StatusOK, `<a href="/products/cup">Mug</a>, 400 cents`)
	change(t, replicas[0], "gone", `{"name":"Back"}`)
	show(http.StatusOK, "Mug", "Back")
	if code, _ := ask(replicas[0].customers, "GET", "/categories/tea?page=-1", ""); code != http.StatusBadRequest {
		t.Errorf("page -1: %d, want 400", code)
	}
	if code, _ := ask(replicas[0].staff, "PUT", "/products/kettle", "{"); code != http.StatusBadRequest {
		t.Errorf("half a document: %d, want 400", code)
	}
	if code, _ := ask(replicas[0].customers, "PUT", "/products/kettle", "{}"); code != http.StatusMethodNotAllowed {
		t.Errorf("a customer's change: %d, want 405", code)
	}
}

var link = regexp.MustCompile(`">(\w+)</a>, (\d+) cents`)

// wantPage requires that a page has the same names and prices in its links on all replicas.
func wantPage(t *testing.T, replicas []replica, path, want string) {
	t.Helper()
	for _, r := range replicas {
		code, page := ask(r.customers, "GET", path, "")
		var links []string
		for _, match := range link.FindAllStringSubmatch(page, -1) {
			links = append(links, match[1]+" "+match[2])
		}
		if got := strings.Join(links, ", "); code != http.StatusOK || got != want {
			t.Errorf("%s at %s: %d with %q, want %q", path, r.node.Self().Name, code, got, want)
		}
	}
}

func TestEveryReplicaListsAChangeAtOnce(t *testing.T) {
	replicas := open(t, 3)
	for i, step := range []struct{ id, document, tea, coffee string }{
		{"cup", `{"name":"Cup","category":"tea","cents":300}`, "Cup 300", ""},
		{"pot", `{"name":"Pot","category":"tea","cents":2000}`, "Cup 300, Pot 2000", ""},
		{"cup", `{"name":"Mug","category":"tea","cents":2500}`, "Pot 2000, Mug 2500", ""},
		{"cup", `{"name":"Mug","category":"coffee","cents":400}`, "Pot 2000", "Mug 400"},
		{"pot", `{"name":"Pot","category":"coffee","cents":100}`, "", "Pot 100, Mug 400"},
	} {
		change(t, replicas[i%3], step.id, step.document)
		wantPage(t, replicas, "/categories/tea", step.tea)
		wantPage(t, replicas, "/categories/coffee", step.coffee)
	}
}

// The second page has never had the product that moves, so only the tag of its category tells it.
func TestAProductThatMovesShiftsTheLaterPages(t *testing.T) {
	replicas := open(t, 3)
	for i := range perPage + 1 {
		change(t, replicas[0], fmt.Sprint("p", i), fmt.Sprintf(`{"name":"P","category":"tea","cents":%d}`, i))
	}
	last := fmt.Sprint("P ", perPage)
	wantPage(t, replicas, "/categories/tea?page=1", last)
	change(t, replicas[1], "p0", `{"name":"P","category":"coffee"}`)
	wantPage(t, replicas, "/categories/tea?page=1", "")
	change(t, replicas[2], "p0", `{"name":"P","category":"tea"}`)
	wantPage(t, replicas, "/categories/tea?page=1", last)
}

func TestNoPageIsOldWhileCustomersKeepAsking(t *testing.T) {
	replicas := open(t, 3)
	change(t, replicas[0], "pot", `{"name":"Pot","goes_with":["cup"]}`)
	ctx, stop := context.WithCancel(t.Context())
	var customers sync.WaitGroup
	defer customers.Wait()
	defer stop()
	for _, r := range replicas {
		customers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				ask(r.customers, "GET", []string{"/categories/c0", "/categories/c1", "/products/pot"}[i%3], "")
				runtime.Gosched() // hits never wait, and would starve the changes
			}
		})
	}
	for i := range 30 {
		change(t, replicas[i%3], "cup", fmt.Sprintf(`{"name":"Cup","category":"c%d","cents":%d}`, i%2, i))
		wantPage(t, replicas, fmt.Sprint("/categories/c", i%2), fmt.Sprint("Cup ", i))
		wantPage(t, replicas, fmt.Sprint("/categories/c", 1-i%2), "")
		wantPage(t, replicas, "/products/pot", fmt.Sprint("Cup ", i))
	}
}

func TestAChangeIsShownIfItsClientHangsUp(t *testing.T) {
	replicas := open(t, 3)
	for i := range 60 {
		id := fmt.Sprint("p", i)
		change(t, replicas[0], id, `{"name":"Old"}`)
		ask(replicas[1].customers, "GET", "/products/"+id, "")
		ask(replicas[1].customers, "GET", "/categories/"+id, "")
		ctx, hangUp := context.WithTimeout(t.Context(), time.Duration(i)*50*time.Microsecond)
		r := httptest.NewRequestWithContext(ctx, "PUT", "/products/"+id, strings.NewReader(`{"name":"New","category":"`+id+`"}`))
		replicas[0].staff.ServeHTTP(httptest.NewRecorder(), r)
		hangUp()
	}
	if err := replicas[0].node.Leave(t.Context()); err != nil { // it waits for the removals
		t.Fatal(err)
	}
	for i := range 60 {
		id := fmt.Sprint("p", i)
		rows, err := replicas[1].shop.catalog.products(t.Context(), []string{id})
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"/products/" + id, "/categories/" + id} {
			if _, page := ask(replicas[1].customers, "GET", path, ""); (rows[id].Name == "New") != strings.Contains(page, "New") {
				t.Errorf("the database has %v, and %s is %s", rows[id], path, page)
			}
		}
	}
}

// loads returns how many values each cache has loaded, on all replicas together.
func loads(replicas []replica) map[string]uint64 {
	sums := make(map[string]uint64)
	for _, r := range replicas {
		for _, g := range r.node.Stats().Groups {
			sums[g.Name] += g.OriginLoads
		}
	}
	delete(sums, memo.TagsGroup)
	return sums
}

func TestOnlyChangedValuesReloadOnce(t *testing.T) {
	replicas := open(t, 3)
	browse := func(want map[string]uint64) {
		t.Helper()
		for range 10 {
			for _, r := range replicas {
				for _, path := range []string{"/products/kettle", "/products/mill", "/categories/tea", "/categories/coffee"} {
					ask(r.customers, "GET", path, "")
				}
			}
		}
		if got := loads(replicas); !maps.Equal(got, want) {
			t.Errorf("loads: %v, want %v", got, want)
		}
	}
	change(t, replicas[0], "kettle", `{"name":"Kettle","category":"tea"}`)
	change(t, replicas[0], "mill", `{"name":"Mill","category":"coffee"}`)
	browse(map[string]uint64{"products": 2, "lists": 2, "pages": 4})
	change(t, replicas[1], "kettle", `{"name":"Kettle","category":"tea","cents":2900}`)
	browse(map[string]uint64{"products": 2 + 1, "lists": 2 + 1, "pages": 4 + 2})
	if _, metrics := ask(replicas[0].staff, "GET", "/metrics", ""); !strings.Contains(metrics, `p2pcache_gets_total{group="products"`) {
		t.Errorf("the metrics do not tell of the products: %.500s", metrics)
	}
}
