package sqlcache_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// The texts are read from the source, so that a new refusal is covered too.
func TestNoReasonHasAdviceForLoads(t *testing.T) {
	files := dbtest.Must(filepath.Glob("../internal/analysis/*.go"))(t)
	forLoads, found := regexp.MustCompile(`\bLoad\b|of the key`), 0
	for _, name := range append(files, "../arguments.go", "../tracker.go") {
		file := dbtest.Must(parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution))(t)
		for n := range ast.Preorder(file) {
			text, ok := n.(*ast.BasicLit)
			if !ok || !forLoads.MatchString(text.Value) || strings.HasSuffix(name, "_test.go") {
				continue
			}
			if strings.Contains(text.Value, "(run|query)") { // the pattern that removes the advice
				continue
			}
			found++
			if got := analysis.WithoutLoadAdvice(text.Value); forLoads.MatchString(got) {
				t.Errorf("%s: a user would read %s", name, got)
			}
		}
	}
	if found == 0 {
		t.Error("found no refusals")
	}
}
