package serve_test

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// output collects log lines. It is safe for concurrent use.
type output struct {
	mu  sync.Mutex // guards buf
	buf bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.String()
}

// silentPort returns a port that accepts connections and never answers.
func silentPort(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

func TestJoinedNodeDoesNotLogStandalone(t *testing.T) {
	t.Parallel()
	for _, members := range []int{1, 2} {
		var logs output
		n := nodetest.Start(t, members)[0]
		if err := serve.JoinSeeds(n, zerolog.New(&logs), silentPort(t)); err != nil {
			t.Fatal(err)
		}
		if alone := strings.Contains(logs.String(), "reading through"); alone != (members == 1) {
			t.Errorf("one of %d says %q", members, logs.String())
		}
	}
}

func TestSeedWithHTTPPortIsDiagnosed(t *testing.T) {
	t.Parallel()
	seed, n := nodetest.Start(t, 1)[0], nodetest.Start(t, 1)[0]
	const want = "HTTP, not gossip; --join needs the seed's --gossip address"
	// The node logs this at once, or at a later try on a busy machine.
	var logs output
	for began := time.Now(); !strings.Contains(logs.String(), want); time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatalf("it says %q, want %q", logs.String(), want)
		}
		if err := serve.JoinSeeds(n, zerolog.New(&logs), seed.Self().HTTPAddr); err != nil {
			t.Fatal(err)
		}
	}
}

func TestExcessSeedsAreSkippedAndNamed(t *testing.T) {
	t.Parallel()
	var seeds []string
	for i := range node.MaxSeeds + 2 {
		seeds = append(seeds, fmt.Sprint("node", i, ":7946"))
	}
	var logs output
	most := seeds[:node.MaxSeeds]
	if got := serve.Seeds(zerolog.New(&logs), append(slices.Clone(most), most[0])...); !slices.Equal(got, most) || logs.String() != "" {
		t.Errorf("%d seeds are tried of 1024, and one twice; said %q", len(got), logs.String())
	}
	if got := serve.Seeds(zerolog.New(&logs), seeds...); !slices.Equal(got, most) || !strings.Contains(logs.String(), "ignoring node1024:7946 and all later ones") {
		t.Errorf("%d seeds are tried of 1026, said %q; want the first 1024, and what is left out", len(got), logs.String())
	}
}
