package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// replica is one of several shops with the same database.
type replica struct {
	node             *node.Node
	catalog          catalog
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
		replicas = append(replicas, replica{n, db, s.forCustomers(), s.forStaff(n)})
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
	show(http.StatusOK, "Kettle &lt;1 l&gt;", "2900 cents", `<a href="cup">Cup</a>, 300 cents`)
	change(t, replicas[2], "cup", `{"name":"Mug","cents":400}`)
	show(http.StatusOK, `<a href="cup">Mug</a>, 400 cents`)
	if code, _ := ask(replicas[0].staff, "PUT", "/products/kettle", "{"); code != http.StatusBadRequest {
		t.Errorf("half a document: %d, want 400", code)
	}
	if code, _ := ask(replicas[0].customers, "PUT", "/products/kettle", "{}"); code != http.StatusMethodNotAllowed {
		t.Errorf("a customer's change: %d, want 405", code)
	}
}

func TestAChangeIsShownIfItsClientHangsUp(t *testing.T) {
	replicas := open(t, 3)
	for i := range 60 {
		id := fmt.Sprint("p", i)
		change(t, replicas[0], id, `{"name":"Old"}`)
		ask(replicas[1].customers, "GET", "/products/"+id, "")
		ctx, hangUp := context.WithTimeout(t.Context(), time.Duration(i)*50*time.Microsecond)
		r := httptest.NewRequestWithContext(ctx, "PUT", "/products/"+id, strings.NewReader(`{"name":"New"}`))
		replicas[0].staff.ServeHTTP(httptest.NewRecorder(), r)
		hangUp()
	}
	if err := replicas[0].node.Leave(t.Context()); err != nil { // it waits for the removals
		t.Fatal(err)
	}
	for i := range 60 {
		id := fmt.Sprint("p", i)
		rows, err := replicas[1].catalog.loadMany(t.Context(), []string{id})
		if err != nil {
			t.Fatal(err)
		}
		_, page := ask(replicas[1].customers, "GET", "/products/"+id, "")
		if row := rows[id].String(); strings.Contains(row, "New") != strings.Contains(page, "New") {
			t.Errorf("the database has %s, and the page is %s", row, page)
		}
	}
}

func TestAProductIsReadOnceForAllReplicas(t *testing.T) {
	replicas := open(t, 3)
	change(t, replicas[0], "kettle", `{"name":"Kettle"}`)
	loads := uint64(0)
	for range 10 {
		for _, r := range replicas {
			ask(r.customers, "GET", "/products/kettle", "")
		}
	}
	for _, r := range replicas {
		loads += r.node.Stats().Groups[0].OriginLoads
	}
	if loads != 1 {
		t.Errorf("the database was asked %d times, want once", loads)
	}
	if _, metrics := ask(replicas[0].staff, "GET", "/metrics", ""); !strings.Contains(metrics, `p2pcache_gets_total{group="products"`) {
		t.Errorf("the metrics do not tell of the products: %.500s", metrics)
	}
}
