package config_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// onlyForEmbedders has the beginnings of the texts that name a field, and that no user of the
// command can get.
var onlyForEmbedders = []string{
	// The command does not set these fields, or sets them in only one way.
	"MaxLoadKeys", "MaxLoadTime", "OriginLag", "config: Errors[", "config: Gateway must", "config: Listen and Listener",
	"config: TLS and TLSFiles", "this member has no HTTP address; set Listen", "node: client: BasePath",
	"both Stat and Read", "the fields Load", "objects: Deliver must", "invalid Query",
	"node: group %q: GroupConfig.Load", "lru: HotFillsFree",

	// The command or the node has refused that before.
	"config: TLSFiles.Cert", "ChunkBytes must", "lru: MaxBytes must be",

	"and not through a proxy;", // the command has checked the addresses of its servers

	"NotFound", // a code of S3
}

// A message gets the name of a field from FieldNames. So a text of the code may name a field only
// if it is nothing but that name, and the command has another one for it.
func TestNoMessageNamesAFieldOfGo(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	names, used := fieldPattern(), map[string]bool{}
	eachText(t, func(at token.Position, text string) {
		field := strings.TrimPrefix(text, "Config.")
		if !names.MatchString(text) || config.FlagOfField[field] != "" || config.OptionOfField[field] != "" {
			return
		}
		if i := slices.IndexFunc(onlyForEmbedders, func(s string) bool { return strings.HasPrefix(text, s) }); i >= 0 {
			used[onlyForEmbedders[i]] = true
			return
		}
		t.Errorf("%v: %.200q names the field %s: take the name from FieldNames, and list it in names.go", at, text, names.FindString(text))
	})
	for _, text := range onlyForEmbedders {
		if !used[text] {
			t.Errorf("no text begins with %q", text)
		}
	}
}

func TestFieldsAreNamedByOptionsThatExist(t *testing.T) {
	s := config.Default()
	flags := s.Flags()
	for field, name := range config.FlagOfField {
		if _, ok := reflect.TypeFor[node.Config]().FieldByName(field); !ok || flags.Lookup(strings.TrimPrefix(name, "--")) == nil {
			t.Errorf("there is no field %s, or no flag %s", field, name)
		}
	}
	for field, name := range config.OptionOfField {
		isOption := field == "MaxBytes" || strings.Contains(config.GroupHelp, "  "+name+" ")
		if _, ok := reflect.TypeFor[node.GroupConfig]().FieldByName(field); !ok || !isOption {
			t.Errorf("there is no field %s, or no option %s", field, name)
		}
	}
}

// fieldPattern matches the names of the configurations' fields. A name of one word is also English,
// or a field of HTTP, so it counts only after a word in lower case or a colon.
func fieldPattern() *regexp.Regexp {
	var words, compounds []string
	for _, cfg := range []any{node.Config{}, node.ClientConfig{}, objects.Config{}, origin.Config{}} {
		for _, f := range reflect.VisibleFields(reflect.TypeOf(cfg)) {
			switch {
			case !f.IsExported(), f.Name == strings.ToUpper(f.Name): // TLS and TTL are plain words
			case f.Name[1:] == strings.ToLower(f.Name[1:]):
				words = append(words, f.Name)
			default:
				compounds = append(compounds, f.Name)
			}
		}
	}
	return regexp.MustCompile(`Config\.[A-Z]\w*|\b(` + strings.Join(compounds, "|") + `)\b|[a-z:,] (` + strings.Join(words, "|") + `)\b`)
}

// eachText calls f with each string literal in the packages of this repository that the command
// consists of.
func eachText(t *testing.T, f func(at token.Position, text string)) {
	const format = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	out, err := exec.Command("go", "list", "-deps", "-f", format, "../..").Output()
	if err != nil {
		t.Fatal(err)
	}
	files := token.NewFileSet()
	for line := range strings.Lines(string(out)) {
		file, err := parser.ParseFile(files, strings.TrimSpace(line), nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if ast.IsGenerated(file) {
			continue
		}
		for n := range ast.Preorder(file) {
			if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				text, _ := strconv.Unquote(literal.Value) // the parser has checked it
				f(files.Position(literal.Pos()), text)
			}
		}
	}
}
