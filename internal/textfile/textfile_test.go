package textfile_test

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/p2pcache/p2pcache/internal/textfile"
)

func TestTextWithAByteOrderMarkIsDecoded(t *testing.T) {
	for raw, want := range map[string]string{
		"":                            "",
		"a":                           "a",
		"Zoë\n":                       "Zoë\n",
		"\xef\xbb\xbfZoë\n":           "Zoë\n",
		"\xff\xfeZ\x00\xeb\x00\n\x00": "Zë\n",
		"\xfe\xff\x00Z\x00\xeb":       "Zë",
		"\xff\x01\x00binary":          "\xff\x01\x00binary",
		"\xef":                        "\xef",
		"\xff\xfe":                    "",
	} {
		for _, r := range []io.Reader{strings.NewReader(raw), iotest.OneByteReader(strings.NewReader(raw))} {
			if got, err := io.ReadAll(textfile.NewReader(r)); err != nil || string(got) != want {
				t.Errorf("%q: %q, error %v; want %q", raw, got, err, want)
			}
		}
	}
}

func TestEachLineCanBeReadAsItArrives(t *testing.T) {
	for raw, want := range map[string]string{
		"a\n": "a\n", "a\r": "a\r", "ab\n": "ab\n", "\ufeffa\n": "a\n", "\xff\xfea\x00\n\x00": "a\n",
	} {
		// Any read past the first line fails.
		stream := io.MultiReader(iotest.OneByteReader(strings.NewReader(raw)), readerFunc(func([]byte) (int, error) {
			t.Errorf("%q: waited for more input", raw)
			return 0, io.EOF
		}))
		got := make([]byte, len(want))
		if _, err := io.ReadFull(textfile.NewReader(stream), got); err != nil || string(got) != want {
			t.Errorf("%q: %q, error %v; want %q", raw, got, err, want)
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
