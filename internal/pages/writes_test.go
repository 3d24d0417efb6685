package pages_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
)

func TestStatsReportWrites(t *testing.T) {
	body := ask(shown(t), http.MethodGet, pages.StatsPath).Body.String()
	for _, want := range []string{
		`"writes":9,"write_errors":2,"write_seconds":{"sum":4,"buckets":[8,1]}`,
		`"revocations":11,"lease_waits":3`,
	} {
		if !strings.Contains(body, want) {
			t.Errorf("no %s in %s", want, body)
		}
	}
}
