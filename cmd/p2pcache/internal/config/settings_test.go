package config_test

import (
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/node"
)

func TestEncryptionSettingAcceptsCommonSpellings(t *testing.T) {
	for text, want := range map[string]node.Encryption{
		"auto": node.EncryptionAuto, "Required": node.EncryptionRequired,
		"off": node.EncryptionOff, "'off'": node.EncryptionOff, "OFF": node.EncryptionOff, "false": node.EncryptionOff,
	} {
		s, err := config.Read([]string{"serve", "--config", file(t, "conf.yaml", "encryption: "+text)})
		if err != nil || s.Encryption != want {
			t.Errorf("encryption: %s is %v, error %v; want %v", text, s.Encryption, err, want)
		}
	}
	for _, text := range []string{"on", "true", "require"} {
		_, err := config.Resolve("--encryption", text)
		if err == nil || !strings.Contains(err.Error(), "must be one of: auto required off") {
			t.Errorf("--encryption %s: error %v, want the list of values", text, err)
		}
	}
}

func TestASocketModeThatHelmHasMadeDecimalIsRefused(t *testing.T) {
	for text, want := range map[string]string{"432": "0660", "504": "0770", "660": "", "0460": ""} {
		_, err := config.Read([]string{"--memcached-socket-mode", text})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want one with %q", text, err, want)
		}
	}
}
