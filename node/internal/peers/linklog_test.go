package peers_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

func TestNewClientsOfAMemberRepeatNoLineWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var links peers.LinkLog
		for i, step := range []struct {
			wait         time.Duration
			member, text string
			logged       bool
		}{
			{0, "a", "refused", true},
			{time.Second, "a", "refused", false},
			{0, "b", "refused", true},
			{0, "a", "encrypted", true},
			{0, "a", "refused", true},
			{time.Minute, "a", "refused", true},
		} {
			time.Sleep(step.wait)
			var out strings.Builder
			log := links.For(peers.Member{Name: step.member}, zerolog.New(&out))
			log.Warn().Msg(step.text)
			if logged := strings.Contains(out.String(), `"member":"`+step.member); logged != step.logged {
				t.Errorf("step %d: got %q, want a line: %v", i, out.String(), step.logged)
			}
		}
	})
}
