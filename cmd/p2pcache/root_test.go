package main_test

import "testing"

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
