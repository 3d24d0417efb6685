package node_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// parseCore returns the hand-written files of this package and of its internal ones, without tests.
func parseCore(t *testing.T) (*token.FileSet, []*ast.File) {
	t.Helper()
	positions := token.NewFileSet()
	var files []*ast.File
	for _, pattern := range []string{"*.go", "internal/*/*.go"} {
		names, err := filepath.Glob(pattern)
		if err != nil || len(names) == 0 {
			t.Fatalf("%s matches %d files: %v", pattern, len(names), err)
		}
		for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			file, err := parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
	}
	return positions, files
}

func TestStyleIfInitServesItsCondition(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	positions, files := parseCore(t)
	for _, file := range files {
		for n := range ast.Preorder(file) {
			if s, ok := n.(*ast.IfStmt); ok && s.Init != nil && !feeds(s.Init, s.Cond) {
				t.Errorf("%s: move the statement out of the header", positions.Position(s.Pos()))
			}
		}
	}
}

// feeds reports whether a statement assigns a variable that a condition reads.
func feeds(statement ast.Stmt, condition ast.Expr) bool {
	assignment, ok := statement.(*ast.AssignStmt)
	if !ok {
		return false
	}
	for n := range ast.Preorder(condition) {
		read, ok := n.(*ast.Ident)
		if ok && slices.ContainsFunc(assignment.Lhs, func(e ast.Expr) bool { return types.ExprString(e) == read.Name }) {
			return true
		}
	}
	return false
}
