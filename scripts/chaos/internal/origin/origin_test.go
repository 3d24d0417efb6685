package origin_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/origin"
)

func start(t *testing.T) (*origin.Origin, *oracle.Oracle, func(key string) (int, http.Header, string, error)) {
	t.Helper()
	values := oracle.New(4, 64, oracle.NoTTL)
	o, err := origin.Start(origin.Config{Addr: "127.0.0.1:0", Oracle: values, TTL: 7 * time.Second, TTLFrom: 2})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(o.Close)
	get := func(key string) (int, http.Header, string, error) {
		reply, err := http.Get(strings.NewReplacer("{group}", "g", "{key}", key).Replace(o.URL()))
		if err != nil {
			return 0, nil, "", err
		}
		defer reply.Body.Close()
		body, err := io.ReadAll(reply.Body)
		return reply.StatusCode, reply.Header, string(body), err
	}
	return o, values, get
}

func TestLoadsAreCountedByKeySinceTheReset(t *testing.T) {
	o, values, get := start(t)
	get("k1")
	o.ResetLoads()
	for range 3 {
		if code, header, body, err := get("k1"); code != 200 || body != string(values.Value(1, 1)) || header.Get("Cache-Control") != "" || err != nil {
			t.Fatalf("%d %v %q %v", code, header, body, err)
		}
	}
	if _, header, _, _ := get("k2"); header.Get("Cache-Control") != "max-age=7" {
		t.Errorf("the header of a key with a TTL is %q", header.Get("Cache-Control"))
	}
	if code, _, _, _ := get("k4"); code != 404 {
		t.Errorf("an unknown key: %d", code)
	}
	if o.Loads(1) != 3 || o.Loads(0) != 0 || o.Loads(2) != 1 || o.MaxRunning() != 1 {
		t.Errorf("k1 %d, k0 %d, k2 %d, at a time %d", o.Loads(1), o.Loads(0), o.Loads(2), o.MaxRunning())
	}
}

func TestRepliesHaveTheStatusThatWasSet(t *testing.T) {
	o, values, get := start(t)
	o.SetStatus(http.StatusTeapot)
	if code, _, _, err := get("k0"); code != http.StatusTeapot || err != nil {
		t.Errorf("with a status: %d %v", code, err)
	}
	o.SetStatus(0)
	values.Write(0)
	if _, _, body, err := get("k0"); body != string(values.Value(0, 2)) || err != nil {
		t.Errorf("after a write: %q %v", body, err)
	}
}

func TestASlowReplyHasTheValueFromBeforeItsDelay(t *testing.T) {
	o, values, get := start(t)
	o.SetDelay(100 * time.Millisecond)
	answered := make(chan string)
	go func() {
		_, _, body, _ := get("k0")
		answered <- body
	}()
	for o.Loads(0) == 0 {
		runtime.Gosched()
	}
	values.Write(0)
	if body := <-answered; body != string(values.Value(0, 1)) {
		t.Errorf("got %q", body)
	}
}

// serve loads key 0 without a network, so that the clock of a test can be simulated.
func serve(ctx context.Context, o *origin.Origin) {
	o.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/g/k0", nil))
}

func TestLoadsBeyondTheCapacityAreCountedAndWait(t *testing.T) {
	o, _, _ := start(t)
	synctest.Test(t, func(t *testing.T) {
		o.SetDelay(time.Second)
		o.SetCapacity(2)
		began, ended := time.Now(), make(chan float64)
		for range 5 {
			go func() {
				serve(t.Context(), o)
				ended <- time.Since(began).Seconds()
			}()
		}
		synctest.Wait()
		if n := o.Loads(0); n != 5 {
			t.Errorf("%d loads are counted before the first reply, want 5", n)
		}
		got := []float64{<-ended, <-ended, <-ended, <-ended, <-ended}
		if want := []float64{1, 1, 2, 2, 3}; !slices.Equal(got, want) {
			t.Errorf("replies after %v seconds, want %v", got, want)
		}
	})
}

func TestAbandonedLoadsTakeNoCapacity(t *testing.T) {
	o, _, _ := start(t)
	synctest.Test(t, func(t *testing.T) {
		o.SetDelay(time.Second)
		o.SetCapacity(1)
		ctx, abandon := context.WithCancel(t.Context())
		for range 3 {
			go serve(ctx, o)
		}
		synctest.Wait()
		abandon()
		began := time.Now()
		if serve(t.Context(), o); time.Since(began) != time.Second {
			t.Errorf("the next load took %v, want 1s", time.Since(began))
		}
	})
}
