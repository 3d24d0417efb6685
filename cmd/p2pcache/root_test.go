package main_test

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestAMisspeltCommandIsReportedBeforeItsFlags(t *testing.T) {
	for _, args := range [][]string{{"member", "--server", "h:1"}, {"--server", "h:1", "member"}, {"member", "--help"}, {"--json", "member"}} {
		wantError(t, p2p("", args...), 2, `unknown command "member": did you mean members?`)
	}
	for _, args := range [][]string{{"config", "chek", "--json"}, {"config", "--server=h:1", "chek"}, {"help", "config", "chek"}} {
		wantError(t, p2p("", args...), 2, `unknown command "chek": did you mean check?`)
	}
}

func TestAWrongFlagIsNotReportedAsACommand(t *testing.T) {
	wrongCalls{
		{"members --jsno --server h:1", "unknown flag: --jsno"},
		{"members --json --server h:1 --timeout x", `invalid argument "x" for "--timeout"`},
		{"--json --server h:1 members", "unknown flag: --json"},
		{"--json members", "unknown flag: --json"},
	}.check(t)
}

func TestAMisspeltCommandOfMembersIsNamed(t *testing.T) {
	wantError(t, p2p("", "members", "forgt", "a"), 2, `unknown command "forgt": did you mean forget?`)
}

func TestServeNamesHelpTopicsThatFitATerminal(t *testing.T) {
	for topic, want := range map[string]string{"origins": "no SQL origin", "memcached": "flush_all"} {
		if !strings.Contains(p2p("", "serve", "--help").out, "p2pcache help "+topic) {
			t.Errorf("serve --help does not name the topic %s", topic)
		}
		text := p2p("", "help", topic).out
		if !strings.Contains(text, want) {
			t.Errorf("help %s lacks %q:\n%s", topic, want, text)
		}
		for line := range strings.SplitSeq(text, "\n") {
			if utf8.RuneCountInString(line) > 130 {
				t.Errorf("help %s has a line of more than 130 columns: %s", topic, line)
			}
		}
	}
}
