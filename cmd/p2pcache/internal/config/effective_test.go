package config_test

import (
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

func TestEffectiveGroupSettingsFollowReload(t *testing.T) {
	was, err := planOf(t, "weight: 1\ngroups: {a: {size: 1MiB, replicas: 1}, a.b: {size: 1MiB}}", zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	want, err := planOf(t, "weight: 2\ngroups: {a: {size: 2MiB, replicas: 2}, a.b: {size: 2MiB}}", zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	running := []config.PlannedGroup{was.Groups[0], want.Groups[1]}
	var shown []string
	for _, s := range want.AfterReload(was.Effective(), running, []string{"group a", "weight"}) {
		if s.Name == "weight" || strings.HasPrefix(s.Name, "groups.") {
			shown = append(shown, s.Name+"="+s.Value)
		}
	}
	const settings = "weight=1 groups.a.size=1MiB groups.a.replicas=1 groups.a.b.size=2MiB"
	if got := strings.Join(shown, " "); got != settings {
		t.Errorf("got %s, want %s", got, settings)
	}
}
