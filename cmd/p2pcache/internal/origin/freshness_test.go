package origin_test

import (
	"fmt"
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

const (
	notKept = -1
	expired = time.Nanosecond
	group   = 0 // the TTL of the group applies
)

func TestCacheControlSetsTTL(t *testing.T) {
	for _, c := range []struct {
		cacheControl, age string
		want              time.Duration
	}{
		{"", "", group},
		{"", "10", group},
		{"public", "", group},
		{"must-revalidate, immutable", "", group},
		{"max-age=60", "", time.Minute},
		{"MAX-AGE = 60", "", time.Minute},
		{`max-age="60"`, "", time.Minute},
		{"max-age='60'", "", expired},
		{"public,max-age=60,must-revalidate", "", time.Minute},
		{"max-age=60", "20", 40 * time.Second},
		{"max-age=60", "60", expired},
		{"max-age=60", "61", expired},
		{"max-age=60", "soon", time.Minute},
		{"max-age=60", "-5", time.Minute},
		{"max-age=60", "20, 0", 40 * time.Second},
		{"max-age=60", "0, 20", time.Minute},
		{"max-age=60, s-maxage=5", "", 5 * time.Second},
		{"s-maxage=5, max-age=60", "2", 3 * time.Second},
		{"max-age=60, max-age=5", "", time.Minute},
		{"max-age=0", "", expired},
		{"max-age=-1", "", expired},
		{"max-age=+1", "", expired},
		{"max-age=1.5", "", expired},
		{"max-age=", "", expired},
		{"max-age", "", expired},
		{"max-age=99999999999999999999", "", (1 << 31) * time.Second},
		{"max-age=2147483649", "", (1 << 31) * time.Second},
		{"no-store", "", notKept},
		{"no-store, must-understand, max-age=60", "", time.Minute},
		{"no-cache", "", notKept},
		{"private", "", notKept},
		{"private, must-understand", "", notKept},
		{"Private, max-age=60", "", notKept},
		{`private="set-cookie, x", max-age=60`, "", time.Minute},
		{`no-cache="Set-Cookie", max-age=60`, "", time.Minute},
		{`No-Cache=Set-Cookie, max-age=60`, "", time.Minute},
		{`no-cache="Set-Cookie", no-cache, max-age=60`, "", notKept},
		{`private, private="Set-Cookie", max-age=60`, "", notKept},
		{`no-cache="Set-Cookie", no-cache="etag", max-age=60`, "", notKept},
		{`private="Set-Cookie,Content-Disposition", max-age=60`, "", notKept},
		{`no-cache="Set-Cookie, max-age=60`, "", notKept},
		{`no-cache="Set-Cookie, max-age=60"`, "", notKept},
		{`no-cache="", max-age=60`, "", notKept},
		{`private="*", max-age=60`, "", notKept},
		{`private=true, max-age=60`, "", notKept},
		{`no-store="Set-Cookie", max-age=60`, "", notKept},
		{`x="a, no-store, max-age=5", max-age=60`, "", time.Minute},
		{`x="a\", no-store", max-age=60`, "", time.Minute},
		{`x="a, no-store`, "", notKept},
		{",,max-age=60,", "", time.Minute},
	} {
		h := http.Header{}
		if c.cacheControl != "" {
			h.Set("Cache-Control", c.cacheControl)
		}
		if c.age != "" {
			h.Set("Age", c.age)
		}
		if got := origin.ReplyTTL(h); got != c.want {
			t.Errorf("Cache-Control %q, Age %q: lives %v, want %v", c.cacheControl, c.age, got, c.want)
		}
	}
}

func TestCacheControlMayHaveManyLines(t *testing.T) {
	h := http.Header{"Cache-Control": {"public", "max-age=60", "s-maxage=7"}}
	if got := origin.ReplyTTL(h); got != 7*time.Second {
		t.Errorf("lives %v, want 7s", got)
	}
}

func TestDateHeadersSetTTL(t *testing.T) {
	now := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	at := func(d time.Duration) string { return now.Add(d).Format(http.TimeFormat) }
	for name, c := range map[string]struct {
		header http.Header
		want   time.Duration
	}{
		"Expires":                       {http.Header{"Expires": {at(time.Minute)}, "Date": {at(0)}}, time.Minute},
		"max-age first":                 {http.Header{"Expires": {at(time.Minute)}, "Cache-Control": {"max-age=5"}}, 5 * time.Second},
		"now":                           {http.Header{"Expires": {at(0)}, "Date": {at(0)}}, expired},
		"0":                             {http.Header{"Expires": {"0"}}, expired},
		"no date":                       {http.Header{"Expires": {"in an hour"}}, expired},
		"two dates":                     {http.Header{"Expires": {at(time.Minute), at(time.Hour)}}, expired},
		"no Date":                       {http.Header{"Expires": {at(time.Minute)}}, time.Minute},
		"a Date that is none":           {http.Header{"Expires": {at(time.Minute)}, "Date": {"today"}}, time.Minute},
		"a clock ahead":                 {http.Header{"Expires": {at(time.Hour + time.Minute)}, "Date": {at(time.Hour)}}, time.Minute},
		"a clock ahead of Expires":      {http.Header{"Expires": {at(time.Minute)}, "Date": {at(time.Hour)}}, expired},
		"Expires in ancient times":      {http.Header{"Expires": {"Thu, 01 May 0000 00:00:00 GMT"}, "Age": {"1"}}, expired},
		"Expires in 8,000 years":        {http.Header{"Expires": {"Fri, 31 Dec 9999 23:59:59 GMT"}}, (1 << 31) * time.Second},
		"Date in 8,000 years":           {http.Header{"Cache-Control": {"max-age=60"}, "Date": {"Fri, 31 Dec 9999 23:59:59 GMT"}}, time.Minute},
		"Age over Expires":              {http.Header{"Expires": {at(time.Minute)}, "Date": {at(0)}, "Age": {"61"}}, expired},
		"old without Age":               {http.Header{"Cache-Control": {"max-age=60"}, "Date": {at(-21 * time.Second)}}, 40 * time.Second},
		"a Date older than Age":         {http.Header{"Cache-Control": {"max-age=60"}, "Date": {at(-21 * time.Second)}, "Age": {"5"}}, 40 * time.Second},
		"an Age older than Date":        {http.Header{"Cache-Control": {"max-age=60"}, "Date": {at(-5 * time.Second)}, "Age": {"30"}}, 30 * time.Second},
		"sent at the end of the second": {http.Header{"Cache-Control": {"max-age=1"}, "Date": {at(-time.Second)}}, time.Second},
		"it varies":                     {http.Header{"Cache-Control": {"max-age=60"}, "Vary": {"Accept, *"}}, notKept},
		"only Last-Modified":            {http.Header{"Last-Modified": {at(-time.Hour)}, "Date": {at(0)}}, group},
	} {
		if got := origin.ReplyTTLAt(c.header, now); got != c.want {
			t.Errorf("%s: lives %v, want %v", name, got, c.want)
		}
	}
}

func TestADateOfHTTPHasThreeFormats(t *testing.T) {
	for text, want := range map[string]string{
		"Wed, 04 Mar 2026 05:06:07 GMT":     "2026-03-04T05:06:07Z",
		"wED, 04 mAR 2026 05:06:07 gmt":     "2026-03-04T05:06:07Z",
		"Mon, 04 Mar 2026 05:06:07 GMT":     "2026-03-04T05:06:07Z", // the day of the week is wrong
		"Wednesday, 04-Mar-26 05:06:07 GMT": "2026-03-04T05:06:07Z",
		"Wednesday, 05-Mar-76 05:06:07 GMT": "1976-03-05T05:06:07Z",
		"Wed Mar  4 05:06:07 2026":          "2026-03-04T05:06:07Z",
		"Wed Mar 14 05:06:07 2026":          "2026-03-14T05:06:07Z",
		"Wed, 04 Mar 2026 05:06:07 UTC":     "",
		"Wed, 04 Mar 2026 05:06:07 +0000":   "",
		"Wed, 04 Mar 2026 05.06.07 GMT":     "",
		"Wed, 4 Mar 2026 05:06:07 GMT":      "",
		"Wed, 04 Mar 26 05:06:07 GMT":       "",
		"Wed, 04-Mar-2026 05:06:07 GMT":     "",
		"Wed, 30 Feb 2026 05:06:07 GMT":     "",
		"2026-03-04T05:06:07Z":              "",
		"0":                                 "",
		"":                                  "",
	} {
		got, ok := origin.ParseDate(text)
		if ok != (want != "") || ok && got.Format(time.RFC3339) != want {
			t.Errorf("%q is %v, %v; want %q", text, got, ok, want)
		}
	}
}

func TestHeuristicFreshnessIsFractionOfAge(t *testing.T) {
	changed := ""
	s := service(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Last-Modified", changed) })
	for age, want := range map[time.Duration]time.Duration{100 * time.Hour: 10 * time.Hour, 10_000 * time.Hour: 24 * time.Hour} {
		changed = time.Now().Add(-age).UTC().Format(http.TimeFormat)
		for part, want := range map[float64]time.Duration{0.1: want, 0: 0} {
			v, err := configured(t, origin.Config{Spec: s.URL + "/{key}", Heuristic: part})(t.Context(), "k")
			if err != nil || v.TTL.Round(time.Minute) != want {
				t.Errorf("changed %v ago, heuristic %v: lives %v, error %v; want %v", age, part, v.TTL, err, want)
			}
		}
	}
}

// After its life, a value is served as its reply allows, and else as its group does.
func TestReplySetsStaleWindows(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() }) // after the parallel tests
	const fails = ""                    // the Get after the life of the value
	for i, c := range []struct {
		control  string
		staleFor time.Duration // of the group
		later    int           // the status of all later replies
		want     string
	}{
		{"max-age=1", time.Hour, 200, "1"},
		{"max-age=1, must-revalidate", time.Hour, 200, "2"},
		{"max-age=1, proxy-revalidate", time.Hour, 200, "2"},
		{"s-maxage=1", time.Hour, 200, "2"},
		{"s-maxage=1, stale-while-revalidate=60", 0, 200, "1"},
		{"s-maxage=1, stale-while-revalidate=60, proxy-revalidate", time.Hour, 200, "2"},
		{"s-maxage=1, stale-if-error=60", time.Hour, 200, "2"},
		{"s-maxage=1, stale-if-error=60", 0, 500, "1"},
		{"max-age=0, stale-while-revalidate=1", 0, 200, "2"}, // the Age has used that time up
		{"max-age=0, stale-if-error=1", 0, 500, fails},
		{"max-age=1, stale-while-revalidate=60", 0, 200, "1"},
		{"max-age=1, stale-while-revalidate=0", time.Hour, 200, "2"},
		{"max-age=1, stale-while-revalidate=soon", time.Hour, 200, "1"},
		{"max-age=1, stale-if-error=60", time.Hour, 200, "1"},
		{"max-age=1, stale-if-error=60", 0, 200, "2"},
		{"max-age=1, stale-if-error=60", 0, 500, "1"},
		{"max-age=1, stale-if-error=60", 0, 429, "1"},
		{"max-age=1, stale-if-error=60", 0, 403, fails},
		{"max-age=1, stale-if-error=0", 0, 500, fails},
		{"max-age=1", 0, 500, fails},
		{"max-age=1, stale-if-error=60, must-revalidate", 0, 500, fails},
	} {
		t.Run(fmt.Sprint(c.control, " ", c.later), func(t *testing.T) {
			t.Parallel()
			var loads atomic.Int32
			s := service(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Cache-Control", c.control)
				w.Header().Set("Age", "1") // the value has expired when it arrives
				load := loads.Add(1)
				if load > 1 {
					w.WriteHeader(c.later)
				}
				fmt.Fprint(w, load)
			})
			g, err := n.NewGroup(strconv.Itoa(i), node.GroupConfig{StaleFor: c.staleFor, Load: loader(t, s.URL+"/{key}", "g")})
			if err != nil {
				t.Fatal(err)
			}
			first, err := g.Get(t.Context(), "k")
			if err != nil || first.String() != "1" {
				t.Fatalf("%q, %v", first, err)
			}
			if second, err := g.Get(t.Context(), "k"); (err == nil) != (c.want != fails) || second.String() != c.want {
				t.Errorf("after its life, the value is %q, %v; want %q", second, err, c.want)
			}
		})
	}
}

func TestReplyOverridesStaleIfErrorOnlyExplicitly(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	for i, c := range []struct {
		key, control string
		later        int // the status of all later replies
		standsIn     bool
	}{
		{"k", "max-age=1", 500, true}, {"k", "max-age=1", 503, true}, {"k", "max-age=1", 429, true}, {"k", "max-age=1", 408, true},
		{"k", "max-age=1", 400, false}, {"k", "max-age=1", 401, false}, {"k", "max-age=1", 403, false}, {"k", "max-age=1", 404, false},
		{"k", "max-age=1, stale-while-revalidate=0", 500, true},
		{"k", "max-age=1, stale-if-error=soon", 500, true},
		{"k", "max-age=1, stale-if-error=0", 500, false},
		{"k", "max-age=1, must-revalidate", 500, false},
		{"k", "max-age=1, proxy-revalidate", 500, false},
		{"k", "s-maxage=1", 500, false},
		{"k", "no-cache", 500, false},
		{"k", "no-cache, stale-if-error=60", 500, false},
		{"k", "no-store", 500, false},
		{"moved", "max-age=1", 500, true},
		{"moved", "max-age=1, stale-if-error=0", 500, false},
		{"moved", "s-maxage=1, stale-if-error=60", 500, true},
	} {
		var loads atomic.Int32
		s := service(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/moved" {
				http.Redirect(w, r, "/k", http.StatusMovedPermanently)
				return
			}
			w.Header().Set("Cache-Control", c.control)
			w.Header().Set("Age", "1") // the value has expired when it arrives
			w.Header().Set("Etag", `"1"`)
			if loads.Add(1) > 1 {
				w.WriteHeader(c.later)
			}
			fmt.Fprint(w, "v")
		})
		g, err := n.NewGroup(strconv.Itoa(i), node.GroupConfig{StaleIfError: time.Hour, Load: loader(t, s.URL+"/{key}", "g")})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := g.Get(t.Context(), c.key); err != nil {
			t.Fatal(err)
		}
		if _, err := g.Get(t.Context(), c.key); (err == nil) != c.standsIn || loads.Load() < 2 {
			t.Errorf("%+v: the second Get has the error %v, after %d loads", c, err, loads.Load())
		}
	}
}

func TestReplySetsNegativeTTL(t *testing.T) {
	for control, want := range map[string]time.Duration{"": group, "max-age=60": time.Minute, "no-store": notKept} {
		for _, status := range []int{http.StatusNotFound, http.StatusGone} {
			s := service(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Cache-Control", control)
				w.WriteHeader(status)
			})
			v, err := loader(t, s.URL+"/{key}", "g")(t.Context(), "k")
			if wantNotFound(t, v, err); v.TTL != want {
				t.Errorf("%d with %q lives %v, want %v", status, control, v.TTL, want)
			}
		}
	}
}

func TestHeuristicFreshnessIsCapped(t *testing.T) {
	h := http.Header{"Last-Modified": {"Mon, 01 Jan 1601 00:00:00 GMT"}}
	if got := origin.GuessedTTL(h, 1); got != 24*time.Hour {
		t.Errorf("the TTL is %v, want 24h", got)
	}
}

func TestAMissingLastModifiedIsNotParsed(t *testing.T) {
	h := http.Header{"Date": {time.Now().UTC().Format(http.TimeFormat)}}
	if got := testing.AllocsPerRun(100, func() { origin.GuessedTTL(h, 0.1) }); got > 4 {
		t.Errorf("%v allocations", got)
	}
}
