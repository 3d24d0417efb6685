package origin

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestTheReferenceHasTheDefaultsOfOrigins(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/reference.md")
	if err != nil {
		t.Fatal(err)
	}
	web := Config{Spec: "http://127.0.0.1:1/{key}"}.withDefaults()
	s3 := Config{Spec: "s3://bucket"}.withDefaults()
	for _, row := range []string{
		fmt.Sprintf("| `heuristic` | %v |", web.Heuristic),
		fmt.Sprintf("| `not-found` | `%s` |", strings.ReplaceAll(fmt.Sprint(web.NotFound), " ", ", ")),
		fmt.Sprintf("| `slashes` | `%s` | `%s` |", web.Slashes, s3.Slashes),
		fmt.Sprintf("| `query` | `%s` | `%s` |", web.Query, s3.Query),
	} {
		if !strings.Contains(string(text), row) {
			t.Errorf("docs/reference.md has no row that begins with %s", row)
		}
	}
}
