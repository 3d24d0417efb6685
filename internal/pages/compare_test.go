package pages_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/pages"
)

func TestADifferenceIsLoggedOnceWhenItHasLasted(t *testing.T) {
	var log strings.Builder
	note := pages.NewComparison(zerolog.New(&log))
	for i, step := range []struct {
		member string
		ttl    time.Duration // this node has an hour
		lines  int
	}{
		{"b", time.Second, 0}, {"b", time.Hour, 0}, // it did not last
		{"b", time.Second, 0}, {"b", time.Second, 1}, {"b", time.Second, 1},
		{"c", time.Hour, 1}, {"b", time.Second, 1}, {"b", time.Second, 1}, // b has restarted
		{"c", time.Second, 1}, {"c", time.Second, 1}, // another neighbour differs in the same way
		{"c", time.Minute, 1}, {"c", time.Minute, 2},
		{"c", time.Hour, 2}, {"c", time.Minute, 2}, {"c", time.Minute, 3}, // mended, and wrong again
	} {
		note(step.member, pages.GroupSettings{TTL: time.Hour}, pages.GroupSettings{TTL: step.ttl})
		if got := strings.Count(log.String(), "\n"); got != step.lines {
			t.Fatalf("step %d: want %d lines, got\n%s", i, step.lines, &log)
		}
	}
}
