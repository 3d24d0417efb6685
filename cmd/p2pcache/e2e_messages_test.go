package main_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestMessagesNameOptionsAndKeepTheUsersWords(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"groups: {MaxBytes: 1KiB}":                           `group "MaxBytes": config: the group's size must be at least 2048, got 1024`,
		"groups: {MaxKeyBytes: {size: 1MiB, max-key: 1MiB}}": `group "MaxKeyBytes": config: max-key must be at most`,
		"base-path: BasePath":                                `--base-path: invalid path "BasePath"`,
		"advertise: 0.0.0.0":                                 `--advertise must be a specific IP address or host:port, got "0.0.0.0"`,
		"advertise: 198.51.100.1":                            "set --listen to 198.51.100.1:",
	} {
		wantError(t, p2p("", "config", "check", file(t, "conf.yaml", text)), 2, want)
	}

	path := file(t, "conf.yaml", "groups: {MaxBytes: 4KiB}")
	p := serve(t, "--config", path, "--gossip", "off", "--advertise", "127.0.0.2")
	p.awaitLogged("set --listen to 127.0.0.2:")
	got := p.ask(http.MethodPut, value("MaxBytes", "k"), strings.Repeat("v", 8<<10))
	if want := "does not fit in the group's size (4096 bytes)"; !strings.Contains(got.body, want) {
		t.Errorf("%d %q, want %q", got.code, got.body, want)
	}
	p.reloadWith(path, "groups: {MaxBytes: 1KiB}", "the group's size must be at least 2048")
}
