package examples_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// blog is a run of blog/run.sh.
type blog struct {
	*example
	status []string // a URL for each member
	write  string   // the URL that changes the post of the pages
}

func TestTheBlogStartsWithOneCommand(t *testing.T) {
	e := launch(t, "blog", "/posts/1", "BLOG_PORT=0", "BLOG_ADMIN_PORT=0")
	b := &blog{
		example: e,
		status:  findAll(t, e.printed, `curl (http://\S+/pgmemo)`, 3),
		write:   findAll(t, e.printed, `curl -X PUT .* (http://\S+)`, 1)[0],
	}
	t.Run("pages are cached and depend on rows", b.cachesPages)
	t.Run("all members follow psql", b.followsPsql)
	t.Run("a writer reads its writes", b.readsItsWrites)
	t.Run("bad requests are refused", b.refusesBadRequests)
	t.Run("SIGTERM leaves nothing behind", b.leavesNothing)
}

func (b *blog) cachesPages(t *testing.T) {
	const rounds = 50
	for range rounds {
		b.allShow(t, "by Ada")
	}
	var runs uint64
	for _, url := range b.status {
		var status struct {
			Stats   pgmemo.Stats
			Queries []pgmemo.QueryInfo
		}
		must(t, json.Unmarshal([]byte(fetch(t, url)), &status))
		if status.Stats.Polls == 0 {
			t.Errorf("%s shows no polls", url)
		}
		for _, query := range status.Queries {
			runs += query.Runs
			if len(query.Dependencies) != 1 || len(query.Dependencies[0].Columns) == 0 {
				t.Errorf("got %+v, want a dependency on rows", query)
			}
		}
	}
	// A page takes three queries. Some may be repeated while the members learn of each other.
	if runs < 3 || runs > rounds {
		t.Errorf("%d requests have run %d queries", rounds*len(b.pages), runs)
	}
}

func (b *blog) readsItsWrites(t *testing.T) {
	for i := range 10 {
		request(t, "PUT", b.write, fmt.Sprintf(`{"title":"<b>%d"}`, i), http.StatusNoContent)
		b.allShow(t, fmt.Sprintf("<h1>&lt;b&gt;%d</h1>", i)) // from the row
		b.allShow(t, fmt.Sprintf(">&lt;b&gt;%d</a>", i))     // from the list
	}
}

func (b *blog) refusesBadRequests(t *testing.T) {
	for _, suffix := range []string{"000", "x"} {
		request(t, "GET", b.pages[0]+suffix, "", http.StatusNotFound)
		request(t, "PUT", b.write+suffix, `{"title":"Tea"}`, http.StatusNotFound)
	}
	for _, body := range []string{"", "{}", `{"title":"\u0000"}`} {
		request(t, "PUT", b.write, body, http.StatusBadRequest)
	}
	request(t, "PUT", b.pages[0], `{"title":"Tea"}`, http.StatusMethodNotAllowed)
}
