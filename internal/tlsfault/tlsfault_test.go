package tlsfault_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/tlsfault"
)

// The tests of package node/integration check the explanations against real handshakes.
func TestOtherErrorsHaveNoExplanation(t *testing.T) {
	for _, text := range []string{"", "EOF", "dial tcp 10.0.0.1:80: connect: connection refused", "net/http: TLS handshake timeout"} {
		if got := tlsfault.Explain(text, "a", "b"); got != "" {
			t.Errorf("%q: %s", text, got)
		}
	}
}

func TestServerLogIsRateLimitedByHostAndInTotal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		var log tlsfault.ServerLog
		fail := func(format string, want int) {
			t.Helper()
			out.Reset()
			for i := range 200 {
				log.Warn(zerolog.New(&out), fmt.Sprintf(format, i), "remote error: tls: bad certificate")
			}
			if got := strings.Count(out.String(), "\n"); got != want {
				t.Errorf("%s: %d lines, want %d", format, got, want)
			}
		}
		fail("10.0.0.1:%d", 1)
		fail("10.0.1.%d:1", 19)
		time.Sleep(5 * time.Minute)
		fail("10.0.0.1:%d", 1)
	})
}
