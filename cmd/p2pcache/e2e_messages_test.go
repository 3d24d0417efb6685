package main_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestMessagesNameOptionsAndKeepTheUsersWords(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"groups: {MaxBytes: 1KiB}":                           `group "MaxBytes": config: the group's size is 1024: want at least 2048`,
		"groups: {MaxKeyBytes: {size: 1MiB, max-key: 1MiB}}": `group "MaxKeyBytes": config: max-key is 1048576`,
		"base-path: BasePath":                                `--base-path: "BasePath": want a path`,
		"advertise: 0.0.0.0":                                 `--advertise is "0.0.0.0"`,
		"advertise: 198.51.100.1":                            "set --listen to 198.51.100.1:",
	} {
		wantError(t, p2p("", "config", "check", file(t, "conf.yaml", text)), 2, want)
	}

	path := file(t, "conf.yaml", "groups: {MaxBytes: 4KiB}")
	p := serve(t, "--config", path, "--gossip", "off", "--advertise", "127.0.0.2")
	p.awaitLogged("set --listen to 127.0.0.2:")
	got := p.ask(http.MethodPut, value("MaxBytes", "k"), strings.Repeat("v", 8<<10))
	if want := "does not fit in the group's size, which is 4096"; !strings.Contains(got.body, want) {
		t.Errorf("%d %q, want %q", got.code, got.body, want)
	}
	p.reloadWith(path, "groups: {MaxBytes: 1KiB}", "the group's size is 1024")
}
