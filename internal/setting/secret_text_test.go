package setting_test

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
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
		"plain":                       plain,
		"lines of Windows":            plain + "\r\n",
		"with blank lines":            "\n \n\t" + plain + " \n\n",
		"a mark":                      mark + plain + "\r\n",
		"marks of two files":          mark + "\n" + mark + plain,
		"UTF-16, little endian":       in16(binary.LittleEndian, mark+plain+"\r\n"),
		"UTF-16, big endian":          in16(binary.BigEndian, mark+plain+"\r\n"),
		"UTF-16, little, unmarked":    in16(binary.LittleEndian, plain+"\r\n"),
		"UTF-16, big endian,unmarked": in16(binary.BigEndian, plain+"\n"),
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

func TestAccidentalSecretsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"":                                 "file is empty",
		mark + "\r\n":                      "empty",
		"\x00\n":                           "NUL bytes",
		"\x00\x00\x00\x00\x00\x00\x00\x00": "NUL bytes",
		plain + "\x00":                     "NUL bytes",
		"\xff\xfe\x00\x00a\x00\x00\x00":    "NUL bytes", // UTF-32
		"\xff\xfea":                        "truncated UTF-16",
		"\xff\xfe\x00\xd8a\x00":            "invalid UTF-16",
		"# cluster secret\n" + plain:       "line 1 is a comment",
		"#cluster-secret\n" + plain:        "line 1 is a comment",
		plain + "\n\n#" + plain:            "line 3 is a comment",
		"; old\n" + plain:                  "line 1 is a comment",
		"// old\n" + plain:                 "line 1 is a comment",
		"//" + plain + "\n" + plain:        "line 1 is a comment",
		"# one line alone":                 "line 1 is a comment",
		"#":                                "line 1 is a comment",
		`"` + plain + `"`:                  "line 1 is in quotes",
		"'" + plain + "'\n":                "line 1 is in quotes",
		"“" + plain + "”":                  "line 1 is in quotes",
		"P2PCACHE_SECRET=" + plain:         "line 1 has the form NAME=value",
		"export SECRET='" + plain + "'":    "line 1 has the form NAME=value",
		"clusterSecret = " + plain:         "line 1 has the form NAME=value",
		"CLUSTER_KEY=" + plain + "==":      "line 1 has the form NAME=value",
		"key=" + plain:                     "line 1 has the form NAME=value",
		"SECRET=":                          "line 1 has the form NAME=value",
		in16(binary.LittleEndian, mark+"token="+plain): "line 1 has the form NAME=value",
	} {
		all, err := setting.ParseSecrets([]byte(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), plain) {
			t.Errorf("%q: %q, error %v; want an error with %q and no secret", text, all, err, want)
		}
	}
}

func TestGeneratedSecretsAreAccepted(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	bytes := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(random.Uint32())
		}
		return b
	}
	letters := func(n int, from string) string {
		b := make([]byte, n)
		for i := range b {
			b[i] = from[random.IntN(len(from))]
		}
		return string(b)
	}
	const word = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	for tool, generate := range map[string]func() string{
		"openssl rand -base64 32":       func() string { return base64.StdEncoding.EncodeToString(bytes(32)) },
		"openssl rand -base64 33":       func() string { return base64.StdEncoding.EncodeToString(bytes(33)) },
		"openssl rand -base64 32, bare": func() string { return base64.RawStdEncoding.EncodeToString(bytes(32)) },
		"base64, safe for URLs":         func() string { return base64.URLEncoding.EncodeToString(bytes(16)) },
		"openssl rand -hex 32":          func() string { return hex.EncodeToString(bytes(32)) },
		"uuidgen": func() string {
			h := hex.EncodeToString(bytes(16))
			return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
		},
		"pwgen 20":                   func() string { return letters(20, word) },
		"a password manager":         func() string { return letters(20, word+"!@#$%^&*") },
		"a password manager, 2 to 1": func() string { return letters(1, "#;") + letters(19, word+"!@#$%^&*") },
		"a phrase":                   func() string { return letters(5, word) + " " + letters(7, word) + " " + letters(6, word) },
	} {
		for range 2000 {
			secret := generate()
			got, err := setting.ParseSecrets([]byte(secret + "\n"))
			if err != nil || len(got) != 1 || string(got[0]) != secret {
				t.Fatalf("%s: %q is read as %q, error %v", tool, secret, got, err)
			}
		}
	}
	for _, secret := range []string{
		"//8AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=", "//8AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", "uo4eithoh=G2aeNaich",
	} {
		if _, err := setting.ParseSecrets([]byte(secret + "\n#x!" + secret)); err != nil {
			t.Errorf("%s: %v", secret, err)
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
