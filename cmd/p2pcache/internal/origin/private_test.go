package origin_test

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
)

// watchedContext tells when its Get first waits.
type watchedContext struct {
	context.Context
	waits func()
}

func (c watchedContext) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}

func TestConcurrentGetsShareNoPrivateValue(t *testing.T) {
	const clients = 5
	for control, want := range map[string]int{"private, max-age=60": clients, "no-store": clients, "no-cache": 1} {
		var waiting, gets sync.WaitGroup
		var asked atomic.Int64
		waiting.Add(clients)
		server := service(t, func(w http.ResponseWriter, _ *http.Request) {
			waiting.Wait()
			w.Header().Set("Cache-Control", control)
			fmt.Fprint(w, asked.Add(1))
		})
		g := groupOf(t, loader(t, server.URL+"/{key}", "g"))
		var got [clients]string
		for i := range got {
			gets.Go(func() {
				v, err := g.Get(watchedContext{t.Context(), sync.OnceFunc(waiting.Done)}, "k")
				if err != nil {
					t.Error(err)
				}
				got[i] = v.String()
			})
		}
		gets.Wait()
		distinct := make(map[string]bool)
		for _, value := range got {
			distinct[value] = true
		}
		if len(distinct) != want {
			t.Errorf("%s: the clients got %q, want %d distinct values", control, got, want)
		}
	}
}
