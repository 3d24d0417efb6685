package main_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestStaleIfErrorCoversFailingOrHungOrigin(t *testing.T) {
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

func TestStaleIfErrorSkipsRefusedOrReplacedValue(t *testing.T) {
	t.Parallel()
	var status, length atomic.Int64
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "max-age=0")
		w.WriteHeader(int(status.Load()))
		fmt.Fprint(w, strings.Repeat("v", int(length.Load())))
	}))
	t.Cleanup(origin.Close)
	answer := func(code, bytes int64) { status.Store(code); length.Store(bytes) }
	p := serve(t, "--origin", origin.URL+"/{key}", "--group", "g=8MiB,stale-if-error=1h,max-value=1KiB")
	for key, code := range map[string]int64{"refused": http.StatusForbidden, "large": http.StatusOK} {
		answer(http.StatusOK, 1)
		p.want(value("g", key), reply{http.StatusOK, "v"})
		answer(code, 2000)
		p.expect(http.StatusBadGateway, value("g", key))
		answer(http.StatusInternalServerError, 0)
		p.expect(http.StatusBadGateway, value("g", key))
	}
}
