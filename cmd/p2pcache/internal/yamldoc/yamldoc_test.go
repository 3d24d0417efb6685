package yamldoc_test

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/yamldoc"
)

func TestMergeKeysAddWhatIsNotThere(t *testing.T) {
	for text, want := range map[string]string{
		"{a: &d {x: 1, y: 2}, b: {<<: *d, y: 3}}":               "{a: &d {x: 1, y: 2}, b: {y: 3, x: 1}}",
		"{a: &a {x: 1}, b: &b {x: 2, y: 2}, c: {<<: [*a, *b]}}": "{a: &a {x: 1}, b: &b {x: 2, y: 2}, c: {x: 1, y: 2}}",
		"{a: &a {x: 1}, b: &b {<<: *a}, c: {<<: *b}}":           "{a: &a {x: 1}, b: &b {x: 1}, c: {x: 1}}",
		"{a: {<<: {x: 1}}, b: {'<<': text}}":                    "{a: {x: 1}, b: {'<<': text}}",
		"{list: [&a {x: 1}, {<<: *a}]}":                         "{list: [&a {x: 1}, {x: 1}]}",
	} {
		top, err := yamldoc.Parse([]byte(text))
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if got, err := yaml.Marshal(top); err != nil || string(got) != want+"\n" {
			t.Errorf("%s: got %s, error %v; want %s", text, got, err, want)
		}
	}
}

func TestErrorNamesTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"a: b\nc:\n\td: e\n":          "line 3: found character that cannot start any token",
		"a: 1\nb:\u00a02\nc: 3\n":     "line 2: could not find expected",
		"```yaml\na: 1\n```\n":        "line 1: found character that cannot start any token",
		"a: 1\nname: R\xfcm\n":        "line 2: invalid leading UTF-8 octet",
		"a: \x00":                     "line 1: control characters are not allowed",
		`file: "C:\secrets"`:          "line 1: found unknown escape character",
		"a: 1\nfile: \"C:\\secrets\"": "line 2: found unknown escape character",
		"a: [1\n":                     "line 1: did not find expected",
		"a: b: c\n":                   "line 1: mapping values are not allowed in this context",
		"a: 1\n---\nb: 2\n":           "line 2: found a second YAML document",
		"a: &a {<<: *a}\n":            "line 1: a YAML merge key (<<) refers to the mapping that contains it",
		"a: 1\nb: {<<: 5}\n":          "line 2: a YAML merge key (<<) must refer to a mapping, such as *name",
		"groups:\n  pages:\n    size: 1\n   ttl: 5m\nx: 1\n": "line 4: did not find expected key",
		"a: {\n  b: 1,\n  c: 2\n}\nb: 1\n}\nc: {}\n":         "line 6: did not find expected",
		"a: 1\nb: {url: http://h/{key}}\nc: 2\n":             "line 2: did not find expected",
		"a: 1\nb: *hunter2\nc: 2\n":                          "line 2: unknown anchor",
		"a: 1\nb: R\xebm\nc: 2\n":                            "line 2: invalid trailing UTF-8 octet",
	} {
		if _, err := yamldoc.Parse([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: error %v, want %s", text, err, want)
		}
	}
}

func TestMergeKeyExpansionIsBounded(t *testing.T) {
	var text strings.Builder
	text.WriteString("a0: &a0 {x: 1}\n")
	for i := range 30 {
		fmt.Fprintf(&text, "a%d: &a%d {<<: [*a%d%s], x%d: 1}\n", i+1, i+1, i, strings.Repeat(fmt.Sprintf(", *a%d", i), 1000), i)
	}
	if _, err := yamldoc.Parse([]byte(text.String())); err == nil || !strings.Contains(err.Error(), "too large after expanding YAML merge keys") {
		t.Errorf("error %v, want that it is too much", err)
	}
}

// FuzzParse checks that every document is parsed or refused with a reason.
func FuzzParse(f *testing.F) {
	f.Add("a: &a {x: 1}\nb: {<<: [*a, {y: 2}]}\n")
	f.Add("a: &a {<<: *a}\n")
	f.Add("? {<<: {a: b}}\n: c\n")
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := yamldoc.Parse([]byte(text)); err != nil && err.Error() == "" {
			t.Error("refused without a reason")
		}
	})
}
