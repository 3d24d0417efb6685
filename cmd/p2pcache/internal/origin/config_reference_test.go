package origin

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/objects"
)

func TestTheReferenceHasTheDefaultsOfOrigins(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/reference.md")
	if err != nil {
		t.Fatal(err)
	}
	web := Config{Spec: "http://127.0.0.1:1/{key}"}.withDefaults()
	s3 := Config{Spec: "s3://bucket"}.withDefaults()
	asked, err := newService(web, web.Spec)
	if err != nil {
		t.Fatal(err)
	}
	slashes := map[bool]string{false: EncodeSlashes, true: KeepSlashes}[asked.url.keepSlashes]
	query := map[objects.Query]string{}
	for name, q := range queries {
		query[q] = name
	}
	for _, row := range []string{
		fmt.Sprintf("| `heuristic` | %v |", web.Heuristic),
		fmt.Sprintf("| `not-found` | `%s` |", strings.ReplaceAll(fmt.Sprint(web.NotFound), " ", ", ")),
		fmt.Sprintf("| `slashes` | `%s` |", slashes),
		fmt.Sprintf("| `query` | `%s` | `%s` |", query[web.ObjectsQuery()], query[s3.ObjectsQuery()]),
	} {
		if !strings.Contains(string(text), row) {
			t.Errorf("docs/reference.md has no row that begins with %s", row)
		}
	}
}
