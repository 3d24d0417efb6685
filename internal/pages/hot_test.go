package pages_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestHotKeysAreJSON(t *testing.T) {
	for _, path := range []string{pages.HotPath + "/own"} {
		const want = `{"seconds":90,"requested":[{"group":"scores","key":"Tom","gets":5},{"group":"scores","key":"T/m\u0026�","key_base64":"VC9tJv8=","gets":3}],` +
			`"largest":[{"group":"scores","key":"\u003cAnn\u003e","bytes":90}]}` + "\n"
		if w := ask(shown(t), http.MethodGet, path); w.Code != http.StatusOK || w.Body.String() != want {
			t.Errorf("%s: %d %s want %s", path, w.Code, w.Body, want)
		}
	}
}

func TestHotKeysAggregateAllMembers(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	for i, n := range nodes {
		g, _ := n.Group("notes")
		for key, gets := range map[string]int{"\xff": 100, "a": 60 + 10*i, "b": 10} {
			for range gets {
				_, _ = g.Get(t.Context(), key) // there is no such key yet, which counts all the same
			}
		}
		set(t, n, "notes", "long"+string(rune('0'+i)), 1000+i)
	}
	var doc pages.Hot
	patiently(t, "all members answer", func() bool {
		doc = pages.Hot{}
		read(t, shows[1], pages.HotPath+"?"+pages.Unmasked, &doc)
		return doc.Silent == nil
	})
	var requested []string
	for _, k := range doc.Requested {
		requested = append(requested, k.Key+string(k.KeyBase64))
	}
	if !slices.Equal(requested, []string{"\uFFFD\xff", "a", "b"}) || doc.Requested[0].Gets < 200 || doc.Requested[0].Gets > 400 {
		t.Errorf("requested: %+v; want \\xff about 300 times, then a and b", doc.Requested)
	}
	if len(doc.Largest) != 3 || doc.Largest[0].Key != "long2" || doc.Largest[0].Bytes != 1002 || doc.Largest[2].Bytes != 1000 {
		t.Errorf("largest: %+v; want long2, long1 and long0", doc.Largest)
	}
	if doc.Seconds <= 0 || doc.Seconds > time.Hour.Seconds() {
		t.Errorf("counted for %v s", doc.Seconds)
	}
}

func TestHotKeysWithoutAnOriginAreMaskedExceptForOperators(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	for _, n := range nodes {
		g, _ := n.Group("notes")
		for _, key := range []string{"Zq7", "Zq7\xff"} {
			set(t, n, "notes", key, 10)
			_, _ = g.Get(t.Context(), key)
		}
	}
	var doc pages.Hot
	patiently(t, "all members answer", func() bool {
		doc = pages.Hot{}
		read(t, shows[0], pages.HotPath, &doc)
		return doc.Silent == nil
	})
	if keys := doc.Requested; len(keys) != 2 || keys[0].Key == keys[1].Key || !keys[0].Secret || keys[0].Gets != 3 {
		t.Errorf("%+v; want two masks, each with the Gets of all members", keys)
	}
	for _, path := range []string{pages.HotPath, pages.HotPath + "/own"} {
		fromBrowser := httptest.NewRequest(http.MethodGet, path+"?"+pages.Unmasked, nil)
		fromBrowser.Header.Set("Sec-Fetch-Site", "same-origin")
		for _, r := range []*http.Request{httptest.NewRequest(http.MethodGet, path, nil), fromBrowser} {
			w := httptest.NewRecorder()
			shows[0].ServeHTTP(w, r)
			if page := w.Body.String(); !strings.Contains(page, "xxxxx-") || strings.Contains(page, "Zq7") || strings.Contains(page, "base64") {
				t.Errorf("%s: %s; want only masks", r.URL, page)
			}
		}
	}
}

// withToken is a node whose only key is secret, and whose clients need a token.
type withToken struct{ fake }

func (withToken) MostRequested(int) ([]hook.KeyGets, time.Duration) {
	return []hook.KeyGets{{Group: "sessions", Key: "Zq7", Gets: 1, Secret: true}}, time.Second
}

func (withToken) Members() []node.Member { return []node.Member{one} }

func (withToken) CheckClient(r *http.Request) error {
	if r.Header.Get("Authorization") != "Bearer token" {
		return access.ErrNoToken
	}
	return nil
}

func TestTheClientTokenUnmasksNoHotKeys(t *testing.T) {
	p := show(t, pages.Config{}, withToken{})
	for _, path := range []string{pages.HotPath, pages.HotPath + "/own"} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path+"?"+pages.Unmasked, nil)
		r.Header.Set("Authorization", "Bearer token")
		p.ServeHTTP(w, r)
		if page := w.Body.String(); !strings.Contains(page, "xxxxx-") || strings.Contains(page, "Zq7") {
			t.Errorf("%s: %s; want only a mask", path, page)
		}
	}
}

func TestAnObjectIsListedOnceUnderItsName(t *testing.T) {
	n, err := node.New(node.Config{Insecure: true})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	const chunk = 64 << 10
	g, err := objects.NewGroup(n, "site", objects.Config{
		ChunkBytes: chunk,
		Stat: func(context.Context, string) (objects.Info, error) {
			return objects.Info{Size: 4 * chunk, Version: "1"}, nil
		},
		Read: func(context.Context, string, string, []byte, int64) error { return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	for range 100 {
		object, err := g.Open(t.Context(), "film")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, object); err != nil {
			t.Fatal(err)
		}
		object.Close()
	}
	doc := pages.OwnHot(pages.Of(n))()
	if keys := doc.Requested; len(keys) != 1 || keys[0].Key != "film" || len(doc.Largest) != 1 || doc.Largest[0].Key != "film" {
		t.Errorf("%+v; want only film in both lists, and no chunk", doc)
	}
}
