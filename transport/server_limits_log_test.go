package transport_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport"
)

// sharedLog is a log that may be read while a server writes it.
type sharedLog struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *sharedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *sharedLog) await(t *testing.T, text string) {
	t.Helper()
	eventually(t, "the log says: "+text, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return strings.Contains(l.text.String(), text)
	})
}

func TestAConnectionBeyondTheLimitIsLogged(t *testing.T) {
	for _, test := range []struct {
		most, conns int
		sends, want string
	}{
		{2, 5, "", "too many connections: closed an idle connection"},
		{2, 1, crowds["upgraded"], "too many connections: rejected an upgrade"},
		{0, 1100, "", "too many connections"},
	} {
		t.Run(test.want, func(t *testing.T) {
			var log sharedLog
			addr := serve(t, transport.ServerConfig{Handler: answer(tom), MaxConns: test.most, Logger: zerolog.New(&log)})
			if test.sends != "" { // all sessions are taken
				for range test.most {
					upgradeFor(t, addr, "")
				}
			}
			crowd(t, addr, test.conns, test.sends)
			log.await(t, test.want)
		})
	}
}

// smallValues is a handler that takes values of up to 10 bytes.
type smallValues struct{ transport.Handler }

func (smallValues) MaxValueBytes(string) (int, bool) { return 10, true }

func TestAValueThatIsRefusedUnreadIsLogged(t *testing.T) {
	for _, plain := range []bool{false, true} {
		var log sharedLog
		addr := serve(t, transport.ServerConfig{Handler: smallValues{answer(tom)}, Logger: zerolog.New(&log)})
		c := connect(t, transport.ClientConfig{Addr: addr, Plain: plain})
		resp, err := c.Do(within(t), transport.Request{Op: transport.Set, Group: "g", Key: "Tom", Value: make([]byte, 11)})
		if err != nil || resp.Code != transport.TooLarge {
			t.Fatalf("got %v, %v; want TooLarge", resp.Code, err)
		}
		log.await(t, `"group":"g","limit":10,"message":"rejected a value that is too large; to store such values, raise the group's max-value"`)
	}
}
