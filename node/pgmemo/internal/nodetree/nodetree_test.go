package nodetree_test

import (
	"slices"
	"testing"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

const sample = `({QUERY :name :relid :odd a\ \}\\ :none <> :oid 4000000000 :is true
	:args ({CONST :constvalue 3 [ -61 169 0 ]} {CONST :constvalue <>}) :cols (b 8 9)})`

func TestATreeHasItsFieldsWhateverItsNamesAre(t *testing.T) {
	tree, err := nodetree.Parse(sample)
	if err != nil {
		t.Fatal(err)
	}
	q := tree.Children()[0]
	if q.Field("relid") != nil || q.Field("none") != nil || q.OID("oid") != 4e9 || !q.Is("is") || q.Int("missing") != 0 {
		t.Errorf("the fields of %s are wrong", q.Kind())
	}
	var visited []string
	tree.Walk(func(n *nodetree.Node) bool {
		visited = append(visited, n.Kind()+n.Field("constvalue").Text())
		return true
	})
	if want := []string{"QUERY", "CONSTé\x00", "CONST"}; !slices.Equal(visited, want) {
		t.Errorf("got %q, want %q", visited, want)
	}
}

func TestATreeThatIsCutShortIsAnError(t *testing.T) {
	for end := range len(sample) {
		if _, err := nodetree.Parse(sample[:end]); err == nil {
			t.Errorf("%q was accepted", sample[:end])
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(sample)
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := nodetree.Parse(text); err != nil {
			return
		}
		if _, err := nodetree.Parse(text + " )"); err == nil && text[len(text)-1] != '\\' {
			t.Errorf("a bracket after %q was accepted", text)
		}
	})
}
