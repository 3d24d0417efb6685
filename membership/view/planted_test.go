package view_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// plantedFaults each remove one rule. finding is what the other tests must then report.
var plantedFaults = []struct{ name, file, old, planted, finding string }{
	{"no fence", "successor.go", "c.Fence = max(c.Fence, fenceOf(m))", "", "has a lease"},
	{"half of the fence", "lease.go", "return leaseTerms*m.Term/", "return m.Term/", "has a lease"},
	{"no wait for seals", "progress.go", "v.isSealed && n.now", "n.now", "has a lease"},
	{"fence forgotten by the next view", "progress.go", "if len(n.pending) > 0 {\n\t\tnext", "if false {\n\t\tnext", "has a lease"},
	{"lease without a majority", "lease.go", "!n.view.isMajority(n.view.count(hasVoted))", "n.view.count(hasVoted) == 0", "has a lease|two clusters"},
	{"vote after an acceptance", "lease.go", "Vote: n.accepted == nil", "Vote: true", "has a lease"},
	{"lease from its arrival", "lease.go", "max(n.until, g.Began+", "max(n.until, n.now+", "has a lease"},
	{"lease outlasts a suspension", "lease.go", "n.until = min(n.until, now)", "", "has a lease|missed writes"},
	{"accepted proposal ignored", "paxos.go", "if prior != nil {", "if false {", "two successors"},
	{"promise broken", "paxos.go", "p.Ballot.isBelow(n.promised) || ", "", "two successors"},
	{"half is a quorum", "paxos.go", "if n.view.isMajority(votes) {", "if 2*votes >= len(n.view.Members) {", "two successors"},
	{"unseen deaths drop nothing", "successor.go", "isMinority && !isWitnessed", "isMinority && !isWitnessed && false", "missed writes"},
	{"witness without a lease", "evidence.go", "n.witnessed || n.now < n.until", "true", "missed writes"},
	{"identity outlasts an exclusion", "node.go", "n.self.Run++", "n.self.Run = 1", "unbroken run|missed writes"},
	{"founding without former members", "founding.go", "n.awaitsFormer(), n.awaitsContacts()", "n.awaitsContacts()", "two clusters|missed writes"},
	{"founding without most seeds", "founding.go", "2*present > len(n.seeds)", "present > 0", "two clusters|missed writes"},
	{"founding without a commitment", "founding.go", "n.former = History{n.view}", "", "two clusters|missed writes"},
}

func TestPlantedFaultsAreFound(t *testing.T) {
	testenv.Long(t)
	for _, fault := range plantedFaults {
		t.Run(fault.name, func(t *testing.T) {
			source, err := os.ReadFile(fault.file)
			if err != nil || strings.Count(string(source), fault.old) != 1 {
				t.Fatalf("%s must have %q once: %v", fault.file, fault.old, err)
			}
			dir := t.TempDir()
			planted, overlay := filepath.Join(dir, fault.file), filepath.Join(dir, "overlay.json")
			mapping, _ := json.Marshal(map[string]any{"Replace": map[string]string{fault.file: planted}})
			for name, data := range map[string]string{
				planted: strings.Replace(string(source), fault.old, fault.planted, 1),
				overlay: string(mapping),
			} {
				if err := os.WriteFile(name, []byte(data), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			output := ""
			for _, tests := range []string{"-skip=Random", "-run=Random"} {
				cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-overlay", overlay, tests)
				cmd.Env = append(os.Environ(), "TEST_TIER=", "VIEW_SEEDS=0,1000")
				data, _ := cmd.CombinedOutput() // it is expected to fail
				if output = string(data); regexp.MustCompile(`check_test.go.*(` + fault.finding + `)`).MatchString(output) {
					t.Log("found with", tests)
					return
				}
			}
			t.Errorf("no test reports %q:\n%.1000s", fault.finding, output)
		})
	}
}
