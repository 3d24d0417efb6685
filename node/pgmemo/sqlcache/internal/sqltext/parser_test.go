package sqltext_test

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache/internal/sqltext"
)

func TestAParserAgreesWithParseWhenTextsShareASlot(t *testing.T) {
	var p sqltext.Parser
	for i := range 6000 {
		sql := fmt.Sprintf("SELECT name FROM users WHERE id IN (%d, 0)", i%3000)
		if got, want := p.Parse(sql), sqltext.Parse(sql); !reflect.DeepEqual(got, want) {
			t.Fatalf("%s: got %+v, want %+v", sql, got, want)
		}
	}
}

func TestAParserAllocatesNothingForARepeatedText(t *testing.T) {
	var p sqltext.Parser
	parse := func() { p.Parse("SELECT name FROM users WHERE id = 1") }
	if allocations := testing.AllocsPerRun(10, parse); allocations > 0 {
		t.Errorf("got %v allocations", allocations)
	}
}
