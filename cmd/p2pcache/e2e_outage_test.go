package main_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

func TestStaleValuesStandInWhileTheOriginFailsOrHangs(t *testing.T) {
	t.Parallel()
	var down atomic.Bool
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch key := r.URL.Path[1:]; {
		case down.Load() && key == "hangs":
			<-r.Context().Done()
		case down.Load():
			w.WriteHeader(http.StatusInternalServerError)
		default:
			w.Header().Set("Cache-Control", "max-age=0, "+key)
			fmt.Fprint(w, "v")
		}
	}))
	t.Cleanup(origin.Close)
	const options = "=8MiB,stale-if-error=1h,soft-timeout=50ms,load-timeout=1h"
	p := serve(t, "--origin", origin.URL+"/{key}", "--group", "values"+options, "--group", "objects"+options+",chunk=1MiB")
	for _, group := range []string{"values", "objects"} {
		down.Store(false)
		for _, key := range []string{"fails", "hangs", "must-revalidate"} {
			p.want(value(group, key), reply{http.StatusOK, "v"})
		}
		down.Store(true)
		p.want(value(group, "fails"), reply{http.StatusOK, "v"})
		p.want(value(group, "hangs"), reply{http.StatusOK, "v"})
		p.expect(http.StatusBadGateway, value(group, "must-revalidate"))
	}
}
