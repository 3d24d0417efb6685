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

func TestErrorHasLineAndRemedy(t *testing.T) {
	for text, want := range map[string]string{
		"a: b\nc:\n\td: e\n":          "line 3: YAML does not allow tabs for indentation; use spaces",
		"a: 1\nb:\u00a02\nc: 3\n":     "line 2: found a no-break space; replace it with a regular space",
		"```yaml\na: 1\n```\n":        "line 1: found a Markdown code fence",
		"a: 1\nname: R\xfcm\n":        "line 2: invalid UTF-8 byte 0xFC; save the file as UTF-8",
		"a: \x00":                     "line 1: found the control character U+0000; remove it",
		`file: "C:\secrets"`:          "line 1: found unknown escape character; a backslash in double quotes",
		"a: 1\nfile: \"C:\\secrets\"": "line 2: found unknown escape character; a backslash in double quotes",
		"a: [1\n":                     "line 1: did not find expected",
		"a: b: c\n":                   "line 1: mapping values are not allowed in this context",
		"a: 1\n---\nb: 2\n":           "line 2: found a second YAML document",
		"a: &a {<<: *a}\n":            "line 1: a YAML merge key (<<) refers to the mapping that contains it",
		"a: 1\nb: {<<: 5}\n":          "line 2: a YAML merge key (<<) must refer to a mapping, such as *name",
		"groups:\n  pages:\n    size: 1\n   ttl: 5m\nx: 1\n": "line 4: did not find expected key",
		"a: {\n  b: 1,\n  c: 2\n}\nb: 1\n}\nc: {}\n":         "line 6: did not find expected",
		"a: 1\nb: {url: http://h/{key}}\nc: 2\n":             "line 2: did not find expected",
		"a: *b\n":                                            "line 1: a YAML alias refers to an undefined anchor",
	} {
		if _, err := yamldoc.Parse([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: error %v, want %s", text, err, want)
		}
	}
}

func TestAnUnusualSpaceIsNamedOnlyIfItIsTheCause(t *testing.T) {
	for text, want := range map[string]string{
		"a:\u00a01\n# comment\nb: 2\n":                  "line 1: found a no-break space",
		"a:\u00a01\n":                                   "line 1: found a no-break space",
		"a: 1\nb: {c:\u202f2}\n":                        "line 2: found a no-break space",
		"a:\n  -\u00a0b\n":                              "line 2: found a no-break space",
		"a: 1\nb: c\u00a0# comment\n":                   "line 2: found a no-break space",
		"a: 1\nb:\u30002\nc: 3\n":                       "line 2: found the Unicode space U+3000",
		"a: 8\u00a0MiB\nb:\n  c: 1\n\u00a0\u00a0d: 2\n": "line 4: found a no-break space",
		"  a: 1\nb: 2\n":                                "line 2: did not find expected",
		"a: 'x\u00a0y'\nb: c: d\n":                      "line 2: mapping values are not allowed",
		"a: 8\u00a0MiB\u00a0\n":                         "<nil>",
		"a: 'b:\u00a0c' # d:\u00a0# e\n":                "<nil>",
	} {
		_, err := yamldoc.Parse([]byte(text))
		if !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("%+q: error %v, want %s", text, err, want)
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
