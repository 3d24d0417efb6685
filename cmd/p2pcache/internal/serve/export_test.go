package serve

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/node"
)

// OneWord is oneWord.
var OneWord = oneWord

// Log is the log of a node.
type Log = nodeLog

// OpenLog returns the log of a node.
func OpenLog(out io.Writer, format string) *Log {
	return openLog(out, format, zerolog.InfoLevel, "node1")
}

// Close flushes the log.
func (l *Log) Close() { l.flush() }

// Dropped returns how many lines were dropped.
func (l *Log) Dropped() uint64 { return l.queue.dropped.Load() }

// Seeds returns the seeds in join that serve would try.
func Seeds(log zerolog.Logger, join ...string) []string {
	s := server{plan: config.Plan{Settings: config.Settings{Join: join}}, log: log}
	return s.seeds()
}

// JoinSeeds makes a node join seeds like serve does.
func JoinSeeds(n *node.Node, log zerolog.Logger, seeds ...string) error {
	s := server{plan: config.Plan{Settings: config.Settings{Join: seeds}}, node: n, log: log}
	return s.join()
}

// NoteAdminConns returns the ConnState function of an operators' address with a limit for
// connections.
func NoteAdminConns(most int, log zerolog.Logger) func(net.Conn, http.ConnState) {
	return newAdminConns(most, log).note
}

// GroupApplier returns a function that gives a node the groups of a plan, as a reload does.
func GroupApplier(n *node.Node) func([]config.PlannedGroup) {
	s := &server{node: n, groups: map[string]*group{}, log: zerolog.Nop()}
	return func(want []config.PlannedGroup) { s.applyGroups(context.Background(), want, &changes{}) }
}

// HoldUpgrades returns the admin handler of a node that has started once started is closed.
func HoldUpgrades(started chan struct{}, next http.Handler) http.Handler {
	return (&server{started: started}).holdUpgrades(next)
}

// ReloadProblems starts a member with args. It returns a function that reloads its configuration,
// and returns its problems.
func ReloadProblems(t *testing.T, args ...string) func() []node.Problem {
	t.Helper()
	args = append(args, "--listen", "127.0.0.1:0", "--gossip", "off")
	settings, err := config.Read(args)
	if err != nil {
		t.Fatal(err)
	}
	s, err := newServerFor(settings, OpenLog(io.Discard, config.LogJSON))
	if err != nil {
		t.Fatal(err)
	}
	s.args = args
	s.stop = &stopSignals{ctx: t.Context()}
	t.Cleanup(s.close)
	if err := s.start(); err != nil {
		t.Fatal(err)
	}
	return func() []node.Problem {
		s.reload()
		return s.node.Stats().Problems
	}
}
