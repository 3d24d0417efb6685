// Package released_test checks that the names which the release documents still exist.
//
// api.txt lists those of the packages, and types.txt has the type of each in the release.
// command.txt lists those of the command, whose released_test.go checks them.
package released_test

import (
	"flag"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"iter"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

var record = flag.String("record", "", "write types.txt from the release in this `folder`")

func TestTheDocumentedNamesKeepTheirTypes(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	names := strings.Fields(read(t, "api.txt"))
	if *record != "" {
		writeTypes(t, load(t, *record, names), names)
	}
	released := map[string]string{}
	for line := range strings.Lines(read(t, "types.txt")) {
		name, description, _ := strings.Cut(strings.TrimSpace(line), " ")
		released[name] = description
	}
	current := load(t, "../..", names)
	for _, name := range names {
		got, want := current.describe(name), released[name]
		switch {
		case want == "":
			t.Errorf("types.txt lacks %s", name)
		case got == "":
			t.Errorf("%s is gone; the release has it as: %s", name, want)
		case got != want && got != widened.Replace(want):
			t.Errorf("%s has changed\n    now: %s\nrelease: %s", name, got, want)
		}
	}
}

// widened makes the changes of a description that break no program.
var widened = strings.NewReplacer(
	"pointer method", "method", "promoted field", "field", "incomparable struct", "struct")

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func writeTypes(t *testing.T, release *api, names []string) {
	t.Helper()
	var text []byte
	for _, name := range names {
		text = fmt.Appendln(text, name, release.describe(name))
	}
	if err := os.WriteFile("types.txt", text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// paths has the import paths of the packages in api.txt, below the module.
var paths = map[string]string{
	"groupcache":   "node/groupcache",
	"groupcachepb": "node/groupcache/groupcachepb",
	"memo":         "node/memo",
	"node":         "node",
	"nodeadmin":    "node/nodeadmin",
	"nodeprom":     "node/nodeprom",
	"nodetest":     "node/nodetest",
	"objects":      "node/objects",
	"pgmemo":       "node/pgmemo",
	"protocodec":   "node/protocodec",
	"sqlcache":     "node/pgmemo/sqlcache",
}

const module = "github.com/p2pcache/p2pcache/"

// api is the compiled packages of one source tree.
type api struct {
	packages map[string]*types.Package // by name

	// documented has the name in api.txt of each type that has one. A type may thus move to an
	// internal package, and leave an alias.
	documented map[*types.TypeName]string
}

// load reads the compiler's export data, which the build cache has already.
func load(t *testing.T, tree string, names []string) *api {
	t.Helper()
	cmd := exec.Command("go", "-C", tree, "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}")
	for _, path := range paths {
		cmd.Args = append(cmd.Args, module+path)
	}
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(files[path]) }
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", open)

	a := &api{packages: map[string]*types.Package{}, documented: map[*types.TypeName]string{}}
	for name, path := range paths {
		if a.packages[name], err = compiled.Import(module + path); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range names {
		pkg, rest, _ := strings.Cut(name, ".")
		if object, ok := a.packages[pkg].Scope().Lookup(rest).(*types.TypeName); ok {
			named, ok := types.Unalias(object.Type()).(*types.Named)
			if ok && strings.HasPrefix(named.Obj().Pkg().Path(), module) {
				a.documented[named.Obj()] = name
			}
		}
	}
	return a
}

// describe returns what a program can depend on of PACKAGE.NAME or PACKAGE.TYPE.MEMBER, or "" if
// that does not exist.
func (a *api) describe(name string) string {
	parts := strings.Split(name, ".")
	object := a.packages[parts[0]].Scope().Lookup(parts[1])
	if object != nil && len(parts) == 3 {
		return a.member(object.Type(), parts[2])
	}
	switch object.(type) {
	case *types.Const:
		return "const " + a.text(object.Type())
	case *types.Var:
		return "var " + a.text(object.Type())
	case *types.Func:
		return a.text(object.Type())
	case *types.TypeName:
		return "type" + a.definition(types.Unalias(object.Type()))
	}
	return ""
}

func (a *api) member(of types.Type, name string) string {
	object, index, _ := types.LookupFieldOrMethod(of, true, nil, name)
	switch object.(type) {
	case *types.Var:
		if len(index) > 1 {
			return "promoted field " + a.text(object.Type())
		}
		return "field " + a.text(object.Type())
	case *types.Func:
		if types.NewMethodSet(of).Lookup(nil, name) == nil {
			return "pointer method " + a.text(object.Type())
		}
		return "method " + a.text(object.Type())
	}
	return ""
}

func (a *api) definition(t types.Type) string {
	named, ok := t.(*types.Named)
	if !ok || a.documented[named.Obj()] == "" {
		return " = " + a.text(t)
	}
	return a.typeParameters(named.TypeParams()) + " " + a.text(named.Underlying())
}

// text is like [types.TypeString], without what programs do not depend on: aliases, and the names
// of parameters. It leaves out the fields of a struct too, because api.txt lists them.
func (a *api) text(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		name := a.documented[t.Obj()]
		if name == "" {
			name, _, _ = strings.Cut(types.TypeString(t, nil), "[")
		}
		return name + list("[%s]", t.TypeArgs().Types(), a.text)
	case *types.TypeParam:
		return fmt.Sprint("T", t.Index())
	case *types.Pointer:
		return "*" + a.text(t.Elem())
	case *types.Slice:
		return "[]" + a.text(t.Elem())
	case *types.Map:
		return "map[" + a.text(t.Key()) + "]" + a.text(t.Elem())
	case *types.Signature:
		return a.signature(t)
	case *types.Interface:
		if t.NumMethods() > 0 { // a new method would break the implementations of programs
			return list("interface{%s}", t.Methods(), func(m *types.Func) string { return m.Name() })
		}
	case *types.Struct:
		if !types.Comparable(t) {
			return "incomparable struct"
		}
		return "struct"
	}
	return types.TypeString(types.Unalias(t), nil)
}

func (a *api) signature(s *types.Signature) string {
	typeOf := func(v *types.Var) string { return a.text(v.Type()) }
	parameters := list("%s", s.Params().Variables(), typeOf)
	if s.Variadic() {
		parameters += "..."
	}
	results := list(" (%s)", s.Results().Variables(), typeOf)
	return "func" + a.typeParameters(s.TypeParams()) + "(" + parameters + ")" + results
}

func (a *api) typeParameters(parameters *types.TypeParamList) string {
	return list("[%s]", parameters.TypeParams(), func(p *types.TypeParam) string {
		return a.text(p) + " " + a.text(p.Constraint())
	})
}

// list formats the texts of some elements, separated by commas. It returns "" if there is none.
func list[E any](format string, elements iter.Seq[E], text func(E) string) string {
	var texts []string
	for element := range elements {
		texts = append(texts, text(element))
	}
	if len(texts) == 0 {
		return ""
	}
	return fmt.Sprintf(format, strings.Join(texts, ", "))
}
