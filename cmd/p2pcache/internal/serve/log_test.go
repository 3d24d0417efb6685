package serve_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"unicode"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
)

func TestALogCannotControlATerminal(t *testing.T) {
	const hostile = "x\x1b[2J\u009b31m\n\t\u202ey"
	for _, format := range []string{"console", "json"} {
		var out bytes.Buffer
		log := serve.OpenLog(&out, format)
		log.Info().Str("text", hostile).Strs("list", []string{hostile}).Err(errors.New(hostile)).Msg(hostile)
		log.Close()
		isControl := func(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' || r == '\u202e' }
		if strings.ContainsFunc(out.String(), isControl) || strings.Count(out.String(), `u202e`) != 4 {
			t.Errorf("%s: logged %q", format, out.String())
		}
	}
}

func TestTheReadyLineQuotesANameThatIsNotOneWord(t *testing.T) {
	for name, want := range map[string]string{"a": "a", "10.0.0.1:9999": "10.0.0.1:9999", "Zoë": "Zoë", "a b": `"a b"`, `"a"`: `"\"a\""`, "a\u00a0b": `"a\u00a0b"`} {
		if got := serve.OneWord(name); got != want {
			t.Errorf("%q is written as %s, want %s", name, got, want)
		}
	}
}
