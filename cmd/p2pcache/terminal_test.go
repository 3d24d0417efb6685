package main_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode"

	"github.com/p2pcache/p2pcache/internal/pages"
)

// hostile is a text that would clear a terminal, colour it in two ways, end the line and reverse
// the rest.
const hostile = "x\x1b[2J\u009b31m\n\t\u202ey"

// controlCharacters returns the characters of text that a terminal may obey, except line ends and
// tabs.
func controlCharacters(text string) (found string) {
	for _, r := range text {
		if r != '\n' && r != '\t' && (unicode.IsControl(r) || r == unicode.ReplacementChar || unicode.Is(unicode.Bidi_Control, r)) {
			found += fmt.Sprintf("%q ", r)
		}
	}
	return found
}

// hostileNode starts a server that answers like a node in a cluster where every name is hostile.
func hostileNode(t *testing.T) (url string) {
	member := pages.Member{Name: hostile, HTTPAddr: hostile, GossipAddr: hostile, Zone: hostile}
	stats := &pages.Stats{Name: hostile, State: hostile, Version: hostile, Groups: []pages.GroupStats{{Name: hostile}, {Name: "notes"}}}
	view := &pages.View{Number: 1, Leader: hostile, Members: []string{hostile}, WaitingFor: []string{hostile + "2"}}
	asked := int64(0)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var doc any
		switch r.URL.Path {
		case pages.RingPath:
			doc = pages.Ring{Self: hostile, View: view, Members: []pages.Member{member}, Owners: []pages.Member{member}}
		case pages.ClusterPath:
			asked++
			doc = pages.Cluster{
				Self: hostile, UnixMilli: asked, Members: []pages.MemberStats{{Member: member, Stats: stats, Error: hostile}},
				View: view,
			}
		case pages.VersionsPath:
			doc = map[string]string{hostile: hostile}
		case pages.SafePath:
			doc = pages.Safety{Reasons: []pages.Reason{{Member: hostile, Text: hostile}}}
		case pages.StatsPath:
			doc = stats
		case pages.KeyPath:
			doc = pages.Key{Held: []pages.HeldBy{{Member: hostile}}}
		case pages.HotPath:
			key := pages.HotKey{Group: hostile, Key: hostile}
			doc = pages.Hot{Requested: []pages.HotKey{key}, Largest: []pages.HotKey{key}, Silent: []string{hostile}}
		case pages.GroupsPath:
			group := pages.Group{Name: hostile, Differs: []string{hostile}, Missing: pages.MemberSet{Count: 1, Members: []string{hostile}}}
			doc = pages.Groups{Groups: []pages.Group{group}, NotCompared: []pages.Failure{{Member: hostile, Error: hostile}}}
		case pages.KeysPath:
			doc = pages.Keys{Keys: [][]byte{[]byte(hostile)}, Error: hostile}
		case pages.SettingsPath:
			doc = []pages.Setting{{Name: hostile, Value: hostile, Source: hostile}}
		default:
			http.Error(w, hostile, http.StatusInternalServerError)
			return
		}
		if err := json.NewEncoder(w).Encode(doc); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// printingCommands are all commands that print answers of a node or their own arguments.
var printingCommands = [][]string{
	{"hot"}, {"config", "show"}, {"expire", hostile, hostile, "1m"}, {"exists", hostile, hostile}, {"exists", hostile, hostile, "k"}, {"ttl", hostile, hostile, "k"}, {"get", hostile, hostile, "k"},
	{"groups"}, {"keys", "notes"}, {"members", "forget", hostile}, {"members", "--wait", "--timeout", "50ms"},
	{"members"}, {"owner", "notes", "k"}, {"stats"}, {"top", "--count", "1", "--interval", "1ms"}, {"version"},
	{"get", hostile, hostile}, {"put", hostile, hostile, "v"}, {"rm", hostile, hostile}, {"purge", hostile}, {"warm", hostile, "-"},
	{"bench", hostile, "--duration", "1ms", "--callers", "1"}, {"stats", "--group", hostile}, {"get", "notes", "k", "--timeout", hostile},
}

func TestNodeOutputCannotControlTerminal(t *testing.T) {
	server := hostileNode(t)
	for _, command := range printingCommands {
		for _, args := range [][]string{command, append(command[:len(command):len(command)], "--json")} {
			r := p2p("k"+hostile, append(args, "--server", server)...)
			if found := controlCharacters(r.out + r.err); found != "" || r.out+r.err == "" {
				t.Errorf("%q: exit %d, prints %s:\n%q\n%q", args, r.code, found, r.out, r.err)
			}
			if json := args[len(args)-1] == "--json"; json && !valid(r.out) {
				t.Errorf("%q: no JSON: %q", args, r.out)
			}
		}
	}
}

// valid reports whether each line is a JSON document.
func valid(lines string) bool {
	for line := range strings.Lines(lines) {
		if !json.Valid([]byte(line)) {
			return false
		}
	}
	return true
}

func TestATableHasALineForEachMemberWhateverItsName(t *testing.T) {
	const shown = `x\x1b[2J\u009b31m\n\t\u202ey`
	for command, want := range map[string][]string{
		"members": {shown, shown, shown, shown, "0", "serving", "(self)", shown},
		"owner":   {"1", shown, shown, shown},
	} {
		args := []string{command, "--server", hostileNode(t)}
		if command == "owner" {
			args = append(args, "notes", "k")
		}
		r := p2p("", args...)
		if lines := strings.Split(r.out, "\n"); len(lines) != 3 || strings.Join(strings.Fields(lines[1]), "|") != strings.Join(want, "|") {
			t.Errorf("%s: %q, want a title and %q", command, r.out, want)
		}
	}
}

func TestJSONKeepsTheMeaningOfWhatItEscapes(t *testing.T) {
	var ring pages.Ring
	r := p2p("", "members", "--json", "--server", hostileNode(t))
	if err := json.Unmarshal([]byte(r.out), &ring); err != nil || ring.Self != hostile {
		t.Errorf("%q: self is %q, %v; want %q", r.out, ring.Self, err, hostile)
	}
}

func TestCompletionOmitsUnprintableGroups(t *testing.T) {
	// Nothing is offered if the shell would have to wait too long.
	eventually(t, waitTimeout, "notes alone is offered", func() bool {
		r := p2p("", "__complete", "get", "--server", hostileNode(t), "")
		if strings.Contains(r.out, "x") {
			t.Fatalf("offered %q", r.out)
		}
		return r.out == "notes\n:4\n"
	})
}
