package main_test

import (
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
)

const longSecret = "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6"

func TestServeWarnsOfReadableSecretFiles(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no such permissions here")
	}
	t.Parallel()
	all := []string{
		"the secret file is readable by all users", "the token file is readable by all users", "the private key file is readable by all users",
		"the secret is short enough", "the token is short enough",
	}
	for _, test := range []struct {
		secret, token string
		mode          os.FileMode
		want          []string
	}{
		{longSecret, longSecret, 0o640, nil},
		{longSecret, longSecret, 0o444, all[:3]},
		{"fifteen-letters", "t0ken", 0o600, all[3:]},
		{"\ufeff" + longSecret + "\n\ufeffold", "\ufeff" + longSecret, 0o600, nil},
	} {
		files := certstest.NewAuthority(t).Issue(t, t.TempDir(), 1)
		secret, token := file(t, "secret", test.secret+"\n"), file(t, "token", test.token+"\n")
		for _, path := range []string{secret, token, files.Key} {
			if err := os.Chmod(path, test.mode); err != nil {
				t.Fatal(err)
			}
		}
		p := serve(t, "--secret-file", secret, "--client-token-file", token, "--tls-cert", files.Cert, "--tls-key", files.Key)
		p.terminate()
		var got []string
		for _, warning := range all {
			if strings.Contains(p.wholeLog(), warning) {
				got = append(got, warning)
			}
		}
		if !slices.Equal(got, test.want) || strings.Contains(p.wholeLog(), test.token) {
			t.Errorf("%q, mode %o: warned of %q, want %q, and no word of the token:\n%s", test.secret, test.mode, got, test.want, p.logs)
		}
	}
}
