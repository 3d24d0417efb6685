package memo_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// buildMember builds testdata/member with the source in a directory.
func buildMember(t *testing.T, source string) (program string) {
	t.Helper()
	program = filepath.Join(t.TempDir(), "member")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-o", program, must(filepath.Abs("testdata/member/main.go"))(t))
	cmd.Dir = source
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build in %s: %v\n%s", source, err, out)
	}
	return program
}

// process is a running testdata/member.
type process struct {
	commands io.Writer
	answers  *bufio.Reader
	address  string
}

func startMember(t *testing.T, program string, args ...string) *process {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = t.Output()
	p := &process{commands: must(cmd.StdinPipe())(t), answers: bufio.NewReader(must(cmd.StdoutPipe())(t))}
	must(0, cmd.Start())(t)
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // it was killed
	})
	p.address = strings.TrimSpace(must(p.answers.ReadString('\n'))(t))
	return p
}

func (p *process) ask(t *testing.T, command string, number int) string {
	t.Helper()
	must(fmt.Fprintln(p.commands, command, number))(t)
	return strings.TrimSpace(must(p.answers.ReadString('\n'))(t))
}

func TestMembersOfEachReleaseShareValuesAndRemovals(t *testing.T) {
	const firstWithEncryption = 6
	releases := testenv.Releases(t, firstWithEncryption)
	current := buildMember(t, "../..")
	for _, release := range releases {
		t.Run(release.String(), func(t *testing.T) {
			old := buildMember(t, release.Source(t))
			t.Run("one old", func(t *testing.T) { shareValuesAndRemovals(t, old, current, current) })
			t.Run("one new", func(t *testing.T) { shareValuesAndRemovals(t, current, old, old) })
			t.Run("Local", func(t *testing.T) {
				t.Setenv("LOCAL_ROWS", "1")
				shareValuesAndRemovals(t, old, current, current)
			})
		})
	}
}

// shareValuesAndRemovals starts a member of each program, and updates rows through each in turn.
func shareValuesAndRemovals(t *testing.T, programs ...string) {
	const rows = 200
	db := t.TempDir()
	members := []*process{startMember(t, programs[0], db)}
	for _, program := range programs[1:] {
		members = append(members, startMember(t, program, db, members[0].address))
	}
	for _, m := range members {
		m.ask(t, "settled", len(members))
	}
	members[0].ask(t, "sum", rows)
	awaitReplicas(t, members, rows)
	for id := range 30 {
		must(0, os.WriteFile(filepath.Join(db, strconv.Itoa(id)), []byte("1"), 0o600))(t)
		members[id%len(members)].ask(t, "remove", id)
		for i := range 2 * len(members) {
			// Sums of different lengths have different owners.
			if got := members[i%len(members)].ask(t, "sum", rows-id%5); got != strconv.Itoa(id+1) {
				t.Fatalf("member %d has the sum %s after %d updates", i%len(members), got, id+1)
			}
		}
	}
}

// awaitReplicas waits until two members hold the tag of each row.
func awaitReplicas(t *testing.T, members []*process, rows int) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		held := 0
		for _, m := range members {
			held += must(strconv.Atoi(m.ask(t, "held", rows)))(t)
		}
		if held == 2*rows {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("the members hold %d tags of %d rows, want two of each", held, rows)
		}
	}
}
