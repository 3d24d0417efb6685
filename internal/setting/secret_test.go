package setting_test

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/p2pcache/p2pcache/internal/setting"
)

const (
	mark  = "\ufeff" // a byte order mark
	plain = "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6"
)

func TestSecretIgnoresFileEncoding(t *testing.T) {
	for name, text := range map[string]string{
		"plain":                 plain,
		"lines of Windows":      plain + "\r\n",
		"with blank lines":      "\n \n\t" + plain + " \n\n",
		"a mark":                mark + plain + "\r\n",
		"marks of two files":    mark + "\n" + mark + plain,
		"UTF-16, little endian": in16(binary.LittleEndian, mark+plain+"\r\n"),
		"UTF-16, big endian":    in16(binary.BigEndian, mark+plain+"\r\n"),
	} {
		all, err := setting.ParseSecrets([]byte(text))
		if err != nil || len(all) != 1 || string(all[0]) != plain {
			t.Errorf("%s: %q, error %v; want %q", name, all, err, plain)
		}
	}
	got, err := setting.ParseSecrets([]byte("new\n\n" + mark + "old\r\n"))
	if err != nil || !slices.EqualFunc(got, []string{"new", "old"}, func(b []byte, s string) bool { return string(b) == s }) {
		t.Errorf("%q, error %v; want new and old", got, err)
	}
}

// in16 returns text in UTF-16.
func in16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

func TestSecretFileWithoutTextIsRejected(t *testing.T) {
	for text, want := range map[string]string{
		"":                                 "file is empty",
		mark + "\r\n":                      "empty",
		"\x00\n":                           "NUL bytes",
		"\x00\x00\x00\x00\x00\x00\x00\x00": "NUL bytes",
		plain + "\x00":                     "NUL bytes",
		"\xff\xfe\x00\x00a\x00\x00\x00":    "NUL bytes", // UTF-32
		"\xff\xfea":                        "invalid UTF-16",
		"\xff\xfe\x00\xd8a\x00":            "invalid UTF-16",
		in16(binary.LittleEndian, plain):   "UTF-16 with a byte order mark",
		in16(binary.BigEndian, plain):      "UTF-16 with a byte order mark",
	} {
		all, err := setting.ParseSecrets([]byte(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), plain) {
			t.Errorf("%q: %q, error %v; want an error with %q and no secret", text, all, err, want)
		}
	}
}

func TestTheWholeLineIsTheSecret(t *testing.T) {
	for _, secret := range []string{"#" + plain, "//" + plain, `"` + plain + `"`, "key=" + plain, "two words"} {
		got, err := setting.ParseSecrets([]byte(secret + "\n"))
		if err != nil || len(got) != 1 || string(got[0]) != secret {
			t.Errorf("%q is read as %q, error %v", secret, got, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{plain, mark + plain + "\r\n", in16(binary.LittleEndian, mark+plain+"\n"), "\x00\n", "# a\nb", "\xfe\xff\xd8"} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		all, err := setting.ParseSecrets(text)
		if (err == nil) != (len(all) > 0) {
			t.Fatalf("%d secrets, error %v", len(all), err)
		}
		for _, secret := range all {
			if len(secret) == 0 || strings.ContainsAny(string(secret), "\x00\n") {
				t.Errorf("a secret is %q", secret)
			}
		}
	})
}
