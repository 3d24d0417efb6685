package origin_test

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/objects"
)

func TestAnOldOrFutureTimeJoinsChunks(t *testing.T) {
	large := randomText(3, groupBytes) // it does not fit if it is read whole
	for name, c := range map[string]struct {
		changed time.Time
		isDated bool
	}{"in the future": {time.Now().Add(8 * time.Hour), true}, "without a Date": {longAgo, false}} {
		t.Run(name, func(t *testing.T) {
			_, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
				if !c.isDated {
					w.Header()["Date"] = nil
				}
				ranged(large, c.changed, "Etag", fmt.Sprintf(`"%x-%x"`, c.changed.Unix(), len(large)))(w, r)
			})
			g.want("k", large)
		})
	}
}

// The 304 of some servers has no validator that would show the mistake.
func TestAFutureTimeIsNoCondition(t *testing.T) {
	comparingTimes := func(content string, changed time.Time) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if since, err := http.ParseTime(r.Header.Get("If-Modified-Since")); err == nil && !changed.After(since) {
				w.WriteHeader(http.StatusNotModified)
				return
			}
			ranged(content, changed)(w, r)
		}
	}
	s, g := startStore(t, comparingTimes("old", time.Now().Add(8*time.Hour).Truncate(time.Second)))
	load := kept(t, loader(t, s.url+"/{key}", "g"))
	g.want("k", "old")
	wantData(t, load, "k", "old")
	s.set(comparingTimes("new", longAgo))
	wantData(t, load, "k", "new")
	g.want("k", "new")
}

// The validator might stay the same after the next change.
func TestUnreliableValidatorJoinsNoChunks(t *testing.T) {
	now := time.Now().UTC()
	date := now.Format(http.TimeFormat)
	for name, fields := range map[string][]string{
		"a recent time in base 36":  {"Last-Modified", date, "Etag", `"` + strconv.FormatInt(now.Unix(), 36) + `3ifb"`},
		"a recent time in base 10":  {"Last-Modified", date, "Etag", fmt.Sprintf(`"163847-%d"`, now.Unix())},
		"a recent time with a zone": {"Last-Modified", now.Format(time.RFC1123Z)},
		"a weak ETag in lower case": {"Etag", `w/"1"`},
		"an empty ETag":             {"Etag", `""`},
	} {
		fields = append(fields, "Date", date)
		s, g := startStore(t, ranged(oldContent, time.Time{}, fields...))
		if got, err := g.readAround("k", func() { s.set(ranged(newContent, time.Time{}, fields...)) }); got != oldContent {
			t.Errorf("%s: got %d bytes, %v; want the old version", name, len(got), err)
		}
	}
}

func TestA304WithoutTheSuffixOfAnEncodingConfirmsAValue(t *testing.T) {
	var asked atomic.Int64
	load := kept(t, loader(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		if r.Header.Get("If-None-Match") == "" {
			ranged("value", time.Time{}, "Etag", `"1-gzip"`)(w, r)
			return
		}
		w.Header().Set("Etag", `"1"`)
		w.WriteHeader(http.StatusNotModified)
	}).URL+"/{key}", "g"))
	wantData(t, load, "k", "value")
	if wantData(t, load, "k", "value"); asked.Load() != 2 {
		t.Errorf("%d requests, want 2", asked.Load())
	}
}

func TestInfoHasAgeDateAndExposedHeaders(t *testing.T) {
	ahead, behind := time.Now().Add(time.Hour).UTC().Format(http.TimeFormat), time.Now().Add(-time.Hour).UTC().Format(http.TimeFormat)
	for date, least := range map[string]int{ahead: 20, behind: 3590} {
		_, g := startStore(t, tagged("content", "Date", date, "Age", "20, 0", "Access-Control-Expose-Headers", "Content-Range"))
		for range 2 { // the second Info is from a 304
			h := g.want("k", "content").Header
			if age, _ := strconv.Atoi(h.Get("Age")); age < least || h.Get("Date") != date || h.Get("Access-Control-Expose-Headers") == "" {
				t.Errorf("with the Date %s, got %v", date, h)
			}
		}
	}
}

func TestOnlyAnAnswerAboutTheObjectIsARefusal(t *testing.T) {
	for code, want := range map[int]bool{400: true, 401: true, 403: true, 451: true, 408: false, 429: false, 500: false, 503: false} {
		s, g := startStore(t, tagged("content"))
		g.want("k", "content")
		s.set(status(code))
		if _, _, err := g.download("k"); err == nil || errors.Is(err, objects.ErrRefused) != want {
			t.Errorf("%d: got %v, want a refusal: %v", code, err, want)
		}
	}
}

func TestConcurrentClientsDoNotShareAPrivateResponse(t *testing.T) {
	const clients = 6
	for _, fields := range [][2]string{{"", "private, max-age=600"}, {"", "no-store"}, {"private", "max-age=600"}} {
		var issued atomic.Int64
		var started, ended sync.WaitGroup
		started.Add(clients)
		_, g := startStore(t, func(w http.ResponseWriter, r *http.Request) {
			started.Wait()
			if r.URL.Path == "/k" {
				w.Header().Set("Cache-Control", fields[0])
				http.Redirect(w, r, fmt.Sprint("/ticket/", issued.Add(1)), http.StatusFound)
				return
			}
			ranged(r.URL.Path, longAgo, "Cache-Control", fields[1], "Etag", strconv.Quote(r.URL.Path))(w, r)
		})
		var got sync.Map
		for range clients {
			ended.Go(func() {
				started.Done()
				ticket, _, err := g.download("k")
				if _, isShared := got.LoadOrStore(ticket, true); isShared || err != nil {
					t.Errorf("%q: got %q again, or the error %v", fields, ticket, err)
				}
			})
		}
		ended.Wait()
	}
}
