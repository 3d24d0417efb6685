package main_test

import "testing"

func TestAMisspeltCommandIsReportedBeforeItsFlags(t *testing.T) {
	for _, args := range [][]string{{"member", "--server", "h:1"}, {"--server", "h:1", "member"}, {"member", "--help"}} {
		wantError(t, p2p("", args...), 2, `unknown command "member": did you mean members?`)
	}
	for _, args := range [][]string{{"config", "chek", "--json"}, {"config", "--server=h:1", "chek"}, {"help", "config", "chek"}} {
		wantError(t, p2p("", args...), 2, `unknown command "chek": did you mean check?`)
	}
}
