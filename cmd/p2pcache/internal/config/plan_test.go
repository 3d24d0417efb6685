package config_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

func TestTheOriginAndTheGroupsCompleteEachOther(t *testing.T) {
	for _, c := range []struct {
		args   []string
		origin string
		groups []string
	}{
		{nil, "demo", []string{"scores"}},
		{[]string{"--origin", "demo"}, "demo", []string{"scores"}},
		{[]string{"--origin", "demo", "--group", "a=1B"}, "demo", []string{"a"}},
		{[]string{"--group", "a=1B", "--group", "b=1B"}, "none", []string{"a", "b"}},
		{[]string{"--origin", "file:.", "--group", "a=1B"}, "file:.", []string{"a"}},
	} {
		s := resolve(t, c.args...)
		if s.Origin != c.origin || !slices.Equal(s.Groups, c.groups) {
			t.Errorf("%q: origin %s, groups %q; want %s, %q", c.args, s.Origin, s.Groups, c.origin, c.groups)
		}
	}
}

func TestStaticPeersDisableGossip(t *testing.T) {
	if s := resolve(t, "--peers", "http://127.0.0.1:1,http://127.0.0.1:2"); s.Gossip != "off" {
		t.Errorf("gossips on %s, want off", s.Gossip)
	}
}

func TestConflictingSettingsAreRejected(t *testing.T) {
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--origin", "none"}, "--origin none: no cache group is defined for this origin; add --group NAME=SIZE"},
		{[]string{"--peers", "http://127.0.0.1:1", "--join", "127.0.0.1:2"}, "--peers and --join are mutually exclusive"},
		{[]string{"--peers", "http://127.0.0.1:1", "--weight", "2"}, "--peers cannot be combined with --weight"},
		{[]string{"--gossip", "off", "--join", "127.0.0.1:2"}, "--join requires gossip"},
		{[]string{"--join", "127.0.0.1:port"}, `--join "127.0.0.1:port":`},
	} {
		if _, err := config.Resolve(c.args...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: error %v, want one with %q", c.args, err, c.want)
		}
	}
}
