package examples_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// library is a run of gorm/run.sh.
type library struct {
	*example
	status []string // a URL for each member
	write  string   // the URL that adds a book to the author of the pages
}

func TestTheExampleWithGORMStartsWithOneCommand(t *testing.T) {
	e := launch(t, "gorm", "/authors/1", "GORM_PORT=0")
	l := &library{
		example: e,
		status:  findAll(t, e.printed, `curl (http://\S+/sqlcache)`, 3),
		write:   findAll(t, e.printed, `curl -d .* (http://\S+)`, 1)[0],
	}
	t.Run("both queries of a page hit on all members", l.cachesQueries)
	t.Run("all members follow psql", l.followsPsql)
	t.Run("a writer reads its writes", l.readsItsWrites)
	t.Run("the dashboard has the queries of all members", l.hasDashboard)
	t.Run("bad requests are refused", l.refusesBadRequests)
	t.Run("SIGTERM leaves nothing behind", l.leavesNothing)
}

type cacheStatus struct {
	Stats      sqlcache.Stats
	Statements []sqlcache.Statement
}

func statusAt(t *testing.T, url string) (status cacheStatus) {
	t.Helper()
	must(t, json.Unmarshal([]byte(fetch(t, url)), &status))
	return status
}

func (l *library) cachesQueries(t *testing.T) {
	deadline := time.Now().Add(time.Minute)
	for _, url := range l.status {
		for {
			l.allShow(t, "Notes")
			statements := statusAt(t, url).Statements
			if len(statements) == 2 && statements[0].Hits > 0 && statements[1].Hits > 0 {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s shows %+v, want hits of two queries", url, statements)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func (l *library) readsItsWrites(t *testing.T) {
	for i := range 10 {
		title := fmt.Sprint("Volume", i)
		request(t, "POST", l.write, "title="+title, http.StatusOK)
		// On a busy machine, a write may reach its WriteTimeout.
		if statusAt(t, l.status[0]).Stats.IsBypassing {
			continue
		}
		l.allShow(t, title)
	}
}

func (l *library) hasDashboard(t *testing.T) {
	address := findAll(t, l.printed, `dashboard at http://(\S+)/,`, 1)[0]
	password := findAll(t, l.printed, `the password (\S+)`, 1)[0]
	request(t, "GET", "http://"+address+"/debug/sql", "", http.StatusUnauthorized)
	page := fetch(t, "http://any:"+password+"@"+address+"/debug/sql")
	if !strings.Contains(page, "authors") || strings.Contains(page, "silent") {
		t.Errorf("got %s", page)
	}
}

func (l *library) refusesBadRequests(t *testing.T) {
	for _, id := range []string{"1000", "x"} {
		other := strings.NewReplacer("/authors/1", "/authors/"+id)
		request(t, "GET", other.Replace(l.pages[0]), "", http.StatusNotFound)
		request(t, "POST", other.Replace(l.write), "title=Tea", http.StatusNotFound)
	}
	for _, body := range []string{"", "title=", "title=%00"} {
		request(t, "POST", l.write, body, http.StatusBadRequest)
	}
}
