package main_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

func TestRequiredEncryptionSendsNothingToOldRelease(t *testing.T) {
	releases := testenv.Releases(t, firstRelease)
	current, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, release := range releases {
		if release > lastReleaseWithoutEncryption {
			break
		}
		path := release.Binary(t)
		for _, joiner := range []string{"old", "new"} {
			t.Run(release.String()+", "+joiner+" joins", func(t *testing.T) {
				t.Parallel()
				wire := new(recording)
				args := []string{"--group", "notes=1MiB,replicas=2", "--secret-file", file(t, "secret", "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6\n")}
				startOld := func(more ...string) *process { return wire.serve(t, path, append(more, args...)) }
				startNew := func(more ...string) *process {
					return wire.serve(t, current, append(append(more, "--encryption", "required"), args...))
				}
				var old, strict *process
				if joiner == "old" {
					strict = startNew()
					askAll(t, strict, http.MethodPut, "public", "private value") // for a handoff
					old = startOld("--join", strict.gossip)
				} else {
					old = startOld()
					strict = startNew("--join", old.gossip)
				}
				askAll(t, strict, http.MethodPut, "private", "private value")
				askAll(t, strict, http.MethodGet, "private", "")
				askAll(t, old, http.MethodGet, "public", "")
				eventually(t, waitTimeout, "the log has the cause", func() bool {
					return strict.logsOf(old, "refusing to send unencrypted traffic", "upgrade it")
				})
				if seen := wire.String(); strings.Contains(seen, "private") || !strings.Contains(seen, "tls=required") {
					t.Errorf("want offers and no private data on the wire:\n%q", seen)
				}
			})
		}
	}
}

// askAll sends requests for keys of both members. They may fail.
func askAll(t *testing.T, p *process, method, prefix, body string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	var asking sync.WaitGroup
	defer asking.Wait()
	for i := range 16 {
		request, err := http.NewRequestWithContext(ctx, method, "http://"+p.listen+value("notes", fmt.Sprint(prefix, i)), strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		asking.Go(func() {
			if reply, err := http.DefaultClient.Do(request); err == nil {
				reply.Body.Close()
			}
		})
	}
}
