package testenv_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// recorder keeps the first outcome, because a real test would end there.
type recorder struct {
	testing.TB
	outcome, reason string
}

func (r *recorder) end(outcome, reason string) {
	if r.outcome == "" {
		r.outcome, r.reason = outcome, reason
	}
}

func (r *recorder) Fatalf(format string, args ...any) { r.end("failed", fmt.Sprintf(format, args...)) }
func (r *recorder) Skipf(format string, args ...any)  { r.end("skipped", fmt.Sprintf(format, args...)) }

func TestAMissingProgramSkipsATestUnlessToolsAreRequired(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for required, want := range map[string]string{"": "skipped", "1": "failed"} {
		t.Setenv("REQUIRE_TEST_TOOLS", required)
		r := &recorder{TB: t}
		testenv.Program(r, "php", "php-cli")
		if r.outcome != want || !strings.Contains(r.reason, "php (Debian's package php-cli)") {
			t.Errorf("REQUIRE_TEST_TOOLS=%s: %s with %q; want %s, and what to install", required, r.outcome, r.reason, want)
		}
	}
}

func TestAProgramThatExistsLetsATestContinue(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r := &recorder{TB: t}
	if path := testenv.Program(r, self, "none"); path != self || r.outcome != "" {
		t.Errorf("got %q, %s %s; want %q", path, r.outcome, r.reason, self)
	}
}

func TestEachTierIncludesTheOnesBefore(t *testing.T) {
	for tier, want := range map[string]string{
		"":      `Check "skipped", Long "skipped", 1, [a], map[b:2]`,
		"check": `Check "", Long "skipped", 1, [a], map[b:2]`,
		"long":  `Check "", Long "", 9, [a b], map[a:1 b:2]`,
	} {
		t.Setenv("TEST_TIER", tier)
		check, long := &recorder{TB: t}, &recorder{TB: t}
		testenv.Check(check)
		testenv.Long(long)
		got := fmt.Sprintf("Check %q, Long %q, %v, %v, %v", check.outcome, long.outcome, testenv.Size(1, 9),
			testenv.First(1, []string{"a", "b"}), testenv.Only(map[string]int{"a": 1, "b": 2}, "b"))
		if got != want {
			t.Errorf("TEST_TIER=%s: got %s, want %s", tier, got, want)
		}
	}
}

func TestAMistypedTierIsRefused(t *testing.T) {
	t.Setenv("TEST_TIER", "lnog")
	defer func() {
		if text := fmt.Sprint(recover()); !strings.Contains(text, `got "lnog"`) {
			t.Errorf("got %s, want a panic that names the value", text)
		}
	}()
	testenv.IsLong()
}
