package sanitize_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

func TestLineEscapesControlCharacters(t *testing.T) {
	for text, want := range map[string]string{
		"":           "",
		"Tom":        "Tom",
		`C:\dir "x"`: `C:\dir "x"`,
		"Zoë 東京 👩\u200d👩\u200d👧 می\u200cخواهم": "Zoë 東京 👩\u200d👩\u200d👧 می\u200cخواهم",
		"\x1b[2J\x07":                `\x1b[2J\a`,
		"a\r\nb\tc\x00\x7f":          `a\r\nb\tc\x00\x7f`,
		"\u009b31m\u0080":            `\u009b31m\u0080`,
		"\x9b31m\xff\xc2":            `\x9b31m\xff\xc2`,
		"a\u202eb\u2066c\u200f":      `a\u202eb\u2066c\u200f`,
		"a\u2028b\ufffd" + "\u061c.": `a\u2028b` + "\ufffd" + `\u061c.`,
	} {
		if got := sanitize.Line(text); got != want {
			t.Errorf("%q is shown as %q, want %q", text, got, want)
		}
	}
}

func TestATextKeepsItsLinesAndTabs(t *testing.T) {
	if got, want := sanitize.Text("a\tb\r\nc\n\rd\x1b"), "a\tb\r\nc\n"+`\rd\x1b`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// steers reports whether text contains a character that a terminal may obey.
func steers(text string) bool {
	return !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool {
		return r < ' ' || r >= 0x7f && r < 0xa0 || unicode.Is(unicode.Bidi_Control, r) || r == 0x2028 || r == 0x2029
	})
}

// FuzzLine checks that Line never returns control characters, and that JSON keeps the meaning of a
// document.
func FuzzLine(f *testing.F) {
	for _, text := range []string{"Tom", "\x1b[2J", "\u009b", "\u202e", "\xff\xc2\x9b", "\\", "\r\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := sanitize.Line(text); steers(got) {
			t.Errorf("%q is shown as %q", text, got)
		}
		var doc bytes.Buffer
		if err := json.NewEncoder(sanitize.JSON(&doc)).Encode(text); err != nil {
			t.Fatal(err)
		}
		var back string
		if err := json.Unmarshal(doc.Bytes(), &back); err != nil || back != strings.ToValidUTF8(text, "\ufffd") && utf8.ValidString(text) {
			t.Errorf("%q comes back from %q as %q, %v", text, doc.String(), back, err)
		}
		if line, ended := strings.CutSuffix(doc.String(), "\n"); !ended || steers(line) {
			t.Errorf("%q is written as %q", text, doc.String())
		}
	})
}

func TestAURLIsShownWithoutItsSecrets(t *testing.T) {
	for url, want := range map[string]string{
		"demo":                                "demo",
		"file:/srv/a@b?c=d":                   "file:/srv/a@b?c=d",
		"http://h:80/{group}/{key}":           "http://h:80/{group}/{key}",
		"http://h/@scope/{key}":               "http://h/@scope/{key}",
		"http://user:PW@h:80/{key}":           "http://xxxxx@h:80/{key}",
		"http://PW@h/{key}":                   "http://xxxxx@h/{key}",
		"http://user:PW@h/a@b/{key}":          "http://xxxxx@b/{key}",
		"http://user:PW/PW@h/{key}":           "http://xxxxx@h/{key}",
		"http://user:PW?PW@h/{key}":           "http://xxxxx",
		"http://user:PW#PW@h/{key}":           "http://xxxxx",
		"http://user:PW @PW@h/{key}":          "http://xxxxx@h/{key}",
		"http:/user:PW@h/{key}":               "http:/xxxxx@h/{key}",
		"user:PW/PW@h/{key}":                  "user:xxxxx@h/{key}",
		"redis://:PW@h":                       "redis://xxxxx@h",
		"http://h/{key}?token=PW&g={group}":   "http://h/{key}?token=xxxxx&g={group}",
		"http://h/?k={key}&a=PW=PW&PW#x=PW":   "http://h/?k={key}&a=xxxxx&xxxxx#x=xxxxx",
		"http://u:PW@h/{key}?a=PW&{key}&b=":   "http://xxxxx@h/{key}?a=xxxxx&{key}&b=",
		"http://u:PW@h/{key}?mail=a@b&t=PW":   "http://xxxxx",
		"http://h/{key}?mail=a@b&t=PW{group}": "http://h/{key}?mail=xxxxx&t=xxxxx",
	} {
		if got := sanitize.URL(url); got != want {
			t.Errorf("%s is shown as %s, want %s", url, got, want)
		}
		if got := sanitize.URL(want); got != want {
			t.Errorf("%s, shown again, is %s", want, got)
		}
	}
}

func TestAMessageIsShownWithoutTheSecretsOfItsURLs(t *testing.T) {
	for message, want := range map[string]string{
		"nothing at http://h:1/: is x@y there?":         "nothing at http://h:1/: is x@y there?",
		"parse http://u:PW@h/: no, see http://h:1/ x@y": "parse http://xxxxx@h/: no, see http://h:1/ x@y",
		`--origin "http://u:PW PW@h/": no "x@y"`:        `--origin "http://xxxxx@h/": no "x@y"`,
		`a=http://u:PW@h/{key}?t=PW, b`:                 `a=http://xxxxx@h/{key}?t=xxxxx b`,
		`"g=1,origin=http://u:PW PW@h/{key}": no`:       `"g=1,origin=http://xxxxx@h/{key}": no`,
		"/a@b/conf.yaml:3: -o=user:PW@h: no":            "/a@b/conf.yaml:3: -o=user:xxxxx@h: no",
		`--listen "x:port": want HOST:PORT, as h:1?`:    `--listen "x:port": want HOST:PORT, as h:1?`,
		fmt.Sprintf("%q: no", `http://u:PW"\PW@h/`):     `"http://xxxxx@h/": no`,
	} {
		if got := sanitize.URLs(message); got != want {
			t.Errorf("%s is shown as %s, want %s", message, got, want)
		}
	}
}

// FuzzPassword checks that passwords with any characters are hidden, both alone and in a message.
func FuzzPassword(f *testing.F) {
	for _, part := range []string{"", "/", "?", "#", "@", ":", " ", `"`, `\`, "%zz", "&a=", "{key}", "://", "\n", "\xff"} {
		f.Add(part, "")
		f.Add("", part)
	}
	f.Fuzz(func(t *testing.T, before, after string) {
		url := "http://user:" + before + "HUNTER2" + after + "@h/{key}?token=HUNTER2"
		for _, shown := range []string{
			sanitize.URL(url), sanitize.Argument("--origin=" + url), sanitize.URLs(fmt.Sprintf(`--origin %q: "x" is wrong`, url)),
		} {
			if strings.Contains(shown, "HUNTER2") {
				t.Errorf("%q is shown as %q", url, shown)
			}
		}
	})
}
