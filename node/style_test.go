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
)

// maxMethods is the most methods that a type of the core may have. A larger one has several jobs.
const maxMethods = 80

// parseCore returns the hand-written files of this package and of its internal ones, without tests.
func parseCore(t *testing.T) (*token.FileSet, []*ast.File) {
	t.Helper()
	positions := token.NewFileSet()
	var files []*ast.File
	for _, pattern := range []string{"*.go", "internal/*/*.go", "internal/*/*/*.go"} {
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

func TestStyleNoTypeHasTooManyMethods(t *testing.T) {
	_, files := parseCore(t)
	methods := make(map[string]int)
	for _, file := range files {
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
				receiver := strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
				methods[file.Name.Name+"."+receiver]++
			}
		}
	}
	for name, count := range methods {
		if count > maxMethods {
			t.Errorf("%s has %d methods, want at most %d", name, count, maxMethods)
		}
	}
}

func TestStyleAnIfHeaderHasOnlyWhatItsConditionNeeds(t *testing.T) {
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
