package pgmemo

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// This test is in the package, because so many analyses would take a server minutes.
func TestAnalysesAreBoundedByTheirBytes(t *testing.T) {
	key := []analysis.Column{{Values: make([]analysis.Value, 1)}}
	read := analysis.Read{Keys: []analysis.Key{{Columns: key}}}
	join := &verdict{query: &analysis.Query{Reads: []analysis.Read{read, read}}}
	for _, test := range []struct{ sqlBytes, queries, atLeast, atMost int }{
		{500, 100_000, 25_000, 50_000},
		{1 << 20, 200, 50, 64},
	} {
		a := newAnalyses(zerolog.Nop(), tagNames{})
		sql := strings.Repeat(" ", test.sqlBytes)
		for i := range test.queries {
			a.store(a.entry(analysisKey{settings: fmt.Sprint("tenant ", i), sql: sql}), join)
		}
		if kept := len(a.all()); kept < test.atLeast || kept > test.atMost {
			t.Errorf("it keeps %d queries of %d bytes, want %d to %d", kept, test.sqlBytes, test.atLeast, test.atMost)
		}
	}
}
