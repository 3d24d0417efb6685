package top_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/top"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// moment returns the statistics of a cluster with two members at some second.
func moment(second int64) *pages.Cluster {
	stats := func(gets uint64) *pages.Stats {
		return &pages.Stats{State: "ready", UptimeSeconds: float64(second), Groups: []pages.GroupStats{
			{Name: "notes", Gets: map[node.Source]uint64{node.SourceLocal: gets}}, {Name: "other"},
		}}
	}
	return &pages.Cluster{
		Self: "node1", UnixMilli: second * 1000,
		Members: []pages.MemberStats{
			{Member: pages.Member{Name: "node1"}, Share: 0.6, Stats: stats(uint64(second) * 500)},
			{Member: pages.Member{Name: "bad\x1b[2Jname"}, Share: 0.4, Error: "refused"},
		},
		Lost:   []pages.LostMember{{Name: "node3", Since: time.Now().Add(-90 * time.Second), Reason: "connection refused"}},
		Events: []pages.Event{{Number: 1, Kind: "joined", Member: "bad\x1b]0;name"}},
	}
}

// screen returns the screen of a model without colours.
func screen(m tea.Model) string { return ansi.Strip(m.View().Content) }

// look makes a model fetch the statistics once more. The model must not end.
func look(t testing.TB, m tea.Model, cmd tea.Cmd) (tea.Model, tea.Cmd) {
	t.Helper()
	m, cmd = m.Update(cmd())
	if cmd == nil {
		t.Fatal("does not look again")
	}
	return m, cmd
}

func TestTheScreenFollowsTheCluster(t *testing.T) {
	second := int64(0)
	var fails error
	cfg := top.Config{Interval: time.Millisecond, Look: func(context.Context) (*pages.Cluster, error) {
		second++
		return moment(second), fails
	}}
	var m tea.Model = top.New(cfg, moment(0))
	m, _ = m.Update(tea.WindowSizeMsg{Width: 110, Height: 24})
	m, cmd := look(t, m, m.Init())
	shown := screen(m)
	for _, want := range []string{"via node1 · all groups", "500 gets/s", "2 members", "FAILED/S", "ERRORS/S", "node1", "serving", "silent", "joined", "lost 1m ago: connection refused", "q quit"} {
		if !strings.Contains(shown, want) {
			t.Errorf("no %q in\n%s", want, shown)
		}
	}
	if raw := m.View().Content; strings.Contains(raw, "\x1b[2J") || strings.Contains(raw, "\x1b]0;") {
		t.Errorf("a member's name steers the terminal: %q", raw)
	}
	for i, line := range strings.Split(shown, "\n") {
		if ansi.StringWidth(line) > 110 || i >= 24 {
			t.Errorf("line %d does not fit: %q", i, line)
		}
	}
	m, _ = m.Update(tea.KeyPressMsg{Text: "g", Code: 'g'})
	if shown := screen(m); !strings.Contains(shown, "group notes") {
		t.Errorf("after g:\n%s", shown)
	}
	m, _ = m.Update(tea.KeyPressMsg{Text: "p", Code: 'p'})
	m, cmd = look(t, m, cmd)
	if shown := screen(m); !strings.Contains(shown, "paused") || second != 2 {
		t.Errorf("after p:\n%s", shown)
	}
	fails = errors.New("connection refused")
	m, _ = look(t, m, cmd)
	if shown := screen(m); !strings.Contains(shown, "refresh failed: connection refused") {
		t.Errorf("without an answer:\n%s", shown)
	}
	if _, cmd := m.Update(tea.KeyPressMsg{Text: "q", Code: 'q'}); cmd == nil || cmd() != tea.Quit() {
		t.Error("q does not end it")
	}
}

func TestUnchangedSampleIsSkipped(t *testing.T) {
	cfg := top.Config{Interval: time.Millisecond, Looks: 2, Look: func(context.Context) (*pages.Cluster, error) { return moment(1), nil }}
	m, cmd := look(t, top.New(cfg, moment(0)), top.New(cfg, moment(0)).Init())
	m, cmd = look(t, m, cmd)
	m, _ = look(t, m, cmd)
	if shown := screen(m); !strings.Contains(shown, "500 gets/s") {
		t.Errorf("after the same answer again:\n%s", shown)
	}
}

func TestEndsAfterSampleCount(t *testing.T) {
	cfg := top.Config{Interval: time.Millisecond, Looks: 1, Look: func(context.Context) (*pages.Cluster, error) { return moment(1), nil }}
	m := top.New(cfg, moment(0))
	if _, cmd := m.Update(m.Init()()); cmd == nil || cmd() != tea.Quit() {
		t.Error("goes on after the last look")
	}
}

func TestATinyTerminalIsNoHarm(t *testing.T) {
	for _, size := range []tea.WindowSizeMsg{{Width: 1, Height: 1}, {Width: 0, Height: 0}, {Width: 20, Height: 3}} {
		m, _ := top.New(top.Config{Interval: time.Second}, moment(0)).Update(size)
		_ = screen(m)
	}
}

func TestNoNameOrErrorControlsTheTerminal(t *testing.T) {
	const hostile = "\x1b]0;x\u009b31m\u202ey"
	doc := moment(1)
	doc.Self, doc.Members[0].Name, doc.Members[0].Stats.State = hostile, hostile, hostile
	doc.Members[0].Stats.Groups[0].Name, doc.Events[0].Kind = hostile, hostile
	cfg := top.Config{Interval: time.Millisecond, Group: hostile, Look: func(context.Context) (*pages.Cluster, error) {
		return nil, errors.New(hostile)
	}}
	m, _ := top.New(cfg, doc).Update(tea.WindowSizeMsg{Width: 400, Height: 24})
	m, _ = look(t, m, m.(top.Model).Init())
	shown := m.View().Content
	if strings.Contains(shown, "\x1b]") || strings.ContainsAny(shown, "\u009b\u202e") {
		t.Errorf("steers the terminal: %q", shown)
	}
	// It stands for the member that was asked, the group and the error.
	if n := strings.Count(shown, `\x1b]0;x\u009b31m\u202ey`); n != 3 {
		t.Errorf("shown %d times, want 3:\n%s", n, shown)
	}
}

func TestLongNamesAndLowRatesStayReadable(t *testing.T) {
	doc := moment(1)
	doc.UnixMilli, doc.Self = 100_000_000, strings.Repeat("語", 80)
	doc.Members[1].Name = "p2pcache-7d9f8c6b5d-x2x4z"
	doc.Lost[0].Name = doc.Self
	cfg := top.Config{Interval: time.Millisecond, Look: func(context.Context) (*pages.Cluster, error) { return doc, nil }}
	m, _ := top.New(cfg, moment(0)).Update(tea.WindowSizeMsg{Width: 80, Height: 24})
	m, _ = look(t, m, m.Init())
	m, _ = m.Update(tea.KeyPressMsg{Text: "p", Code: 'p'})
	for _, want := range []string{"all groups", "paused", "-x2x4z", "0.005 gets/s", "lost 1m ago"} {
		if shown := screen(m); !strings.Contains(shown, want) {
			t.Errorf("no %q in\n%s", want, shown)
		}
	}
}

func TestTheFirstScreenDoesNotShowTotalsAsRates(t *testing.T) {
	shown := screen(top.New(top.Config{Interval: time.Second}, moment(7)))
	if strings.Contains(shown, "3,500") || !strings.Contains(shown, "- gets/s") {
		t.Errorf("after 3,500 Gets in 7 s:\n%s", shown)
	}
}
