package main_test

import (
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/units"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/objects"
)

// referenceSection returns the text under a heading of the reference, with its subsections.
func referenceSection(t *testing.T, heading string) string {
	t.Helper()
	_, text, ok := strings.Cut(readManual(t, "docs/reference.md"), "\n## "+heading+"\n")
	if !ok {
		t.Fatalf("docs/reference.md has no section %q", heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// referenceRows returns the table rows of a section by their first cell, without backquotes.
func referenceRows(t *testing.T, heading string) map[string][]string {
	t.Helper()
	rows := map[string][]string{}
	for _, line := range allMatches(`(?m)^\|(.*)\|$`, referenceSection(t, heading)) {
		cells := strings.Split(strings.ReplaceAll(line, "`", ""), "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		rows[cells[0]] = cells
	}
	return rows
}

// wantCell checks a cell of a row. Sizes and times may be written in any unit.
func wantCell(t *testing.T, rows map[string][]string, name string, column int, inCode any) {
	t.Helper()
	if len(rows[name]) <= column {
		t.Errorf("docs/reference.md has no row for %q", name)
	} else if got := rows[name][column]; plainValue(got) != plainValue(fmt.Sprint(inCode)) {
		t.Errorf("%s: docs/reference.md says %q, and the code %q", name, got, fmt.Sprint(inCode))
	}
}

// plainValue returns one spelling for each number, size and time.
func plainValue(text string) string {
	number := strings.ReplaceAll(text, ",", "")
	if _, err := strconv.ParseFloat(number, 64); err == nil {
		return number
	}
	if d, err := setting.ParseDuration(text); err == nil {
		return d.String()
	}
	if n, err := units.ParseSize(text); err == nil {
		return strconv.FormatUint(n, 10)
	}
	return text
}

func wantSameNames(t *testing.T, inReference, inCode []string) {
	t.Helper()
	if missing := without(inCode, inReference); len(missing) > 0 {
		t.Errorf("docs/reference.md lacks %q", missing)
	}
	if gone := without(inReference, inCode); len(gone) > 0 {
		t.Errorf("docs/reference.md has %q, and the code does not", gone)
	}
}

// firstTableNames returns the names in the first column of a section's first table.
func firstTableNames(t *testing.T, heading string) []string {
	t.Helper()
	_, table, _ := strings.Cut(referenceSection(t, heading), "|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	return allMatches("(?m)^\\| `([^`]+)` \\|", table)
}

// offeredOptions returns the options that the error about an unknown one lists.
func offeredOptions(r result) []string {
	_, list, _ := strings.Cut(r.err, "valid options are")
	list, _, _ = strings.Cut(list, "\n")
	return allMatches(`([a-z][a-z-]+)(?:,|$)`, list)
}

func TestTheReferenceHasTheFlagsAndTheirDefaults(t *testing.T) {
	rows, settings := referenceRows(t, "Settings"), config.Default()
	var names []string
	settings.Flags().VisitAll(func(f *pflag.Flag) {
		names = append(names, "--"+f.Name)
		byDefault := strings.Trim(f.DefValue, "[]")
		if described := allMatches(`\(default: (.*?)(?:, which .*)?\)$`, f.Usage); byDefault == "" {
			byDefault = strings.Join(described, "")
		}
		wantCell(t, rows, "--"+f.Name, 2, byDefault)
	})
	wantSameNames(t, firstTableNames(t, "Settings"), names)
}

func TestTheReferenceHasTheGossipProfiles(t *testing.T) {
	rows := referenceRows(t, "Settings")
	for name, p := range map[string]node.GossipProfile{
		"local": node.GossipLocal(), "lan": node.GossipLAN(), "wan": node.GossipWAN(),
	} {
		for i, value := range []any{p.ProbeInterval, p.SuspicionMult, p.GossipInterval, p.PushPullInterval} {
			wantCell(t, rows, name, 2+i, value)
		}
	}
}

func TestTheReferenceHasTheOptionsOfGroupsAndTheirDefaults(t *testing.T) {
	rows := referenceRows(t, "Group options")
	options := offeredOptions(p2p("", "serve", "--group", "a=1MiB,nosuch=1"))
	wantSameNames(t, firstTableNames(t, "Group options"), append(options, "size"))

	inHelp := regexp.MustCompile(`(?m)^  ([a-z-]+) .*\(default:? (.*)\)$`)
	for _, match := range inHelp.FindAllStringSubmatch(config.GroupHelp, -1) {
		wantCell(t, rows, match[1], 2, match[2])
	}
	for name, value := range map[string]any{
		"size": node.DefaultMaxBytes, "load-timeout": node.DefaultLoadTimeout,
		"refresh-ahead": node.DefaultRefreshAhead, "max-loads": node.DefaultMaxLoads,
		"max-key": node.DefaultMaxKeyBytes, "max-value": node.DefaultMaxValueBytes,
		"hot-ttl": "the value's TTL",
	} {
		wantCell(t, rows, name, 2, value)
	}
}

func TestTheReferenceHasTheTimesThatAGroupStartsWith(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	g, err := n.NewGroup("a", node.GroupConfig{})
	if err != nil {
		t.Fatal(err)
	}
	rows, times := referenceRows(t, "Group options"), g.Stats().Times
	wantCell(t, rows, "load-timeout", 2, times.LoadTimeout)
	for name, value := range map[string]float64{
		"ttl": times.TTL.Seconds(), "jitter": times.Jitter.Seconds(),
		"negative-ttl": times.NegativeTTL.Seconds(), "stale-for": times.StaleFor.Seconds(),
		"stale-if-error": times.StaleIfError.Seconds(), "refresh-ahead": times.RefreshAhead,
	} {
		wantCell(t, rows, name, 2, value)
	}
	for _, name := range firstTableNames(t, "Group options") {
		_, isTime := reflect.TypeFor[node.Times]().FieldByName(rows[name][1])
		if reloads := isTime || name == "size"; reloads != (rows[name][4] == "yes") {
			t.Errorf("%s: docs/reference.md says %q of SIGHUP", name, rows[name][4])
		}
	}
}

func TestTheReferenceHasTheBoundsOfOptions(t *testing.T) {
	t.Parallel()
	for name, row := range referenceRows(t, "Group options") {
		if len(row) < 6 || !strings.Contains(row[3], " to ") {
			continue
		}
		least, most, _ := strings.Cut(row[3], " to ")
		for bound, step := range map[string]float64{plainValue(least): -1, plainValue(most): 1} {
			n, err := strconv.ParseFloat(bound, 64)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if name == "refresh-ahead" {
				step /= 100
			}
			for value, code := range map[float64]int{n: 0, n + step: 2} {
				text := fmt.Sprintf("groups: {a: {size: 1GiB, origin: 'file:.', %s: %s}}",
					name, strconv.FormatFloat(value, 'f', -1, 64))
				if r := p2p("", "config", "check", file(t, "conf.yaml", text)); r.code != code {
					t.Errorf("%s: exit %d, %s; want %d", text, r.code, r.err, code)
				}
			}
		}
	}
}

func TestTheReferenceNamesTheFieldsOfConfigs(t *testing.T) {
	for heading, typ := range map[string]reflect.Type{
		"Settings": reflect.TypeFor[node.Config](), "Group options": reflect.TypeFor[node.GroupConfig](),
	} {
		var fields []string
		for _, f := range reflect.VisibleFields(typ) {
			if f.IsExported() {
				fields = append(fields, f.Name)
			}
		}
		named := allMatches("`([A-Z][A-Za-z]+)`", referenceSection(t, heading))
		wantSameNames(t, without(named, []string{"GOMEMLIMIT"}), fields)
	}
}

func TestTheReferenceHasTheOptionsOfOriginsAndTheirDefaults(t *testing.T) {
	path := file(t, "conf.yaml", "origin: {url: 'http://127.0.0.1:1/{key}', nosuch: 1}")
	wantSameNames(t, firstTableNames(t, "Origin options"), offeredOptions(p2p("", "config", "check", path)))

	rows := referenceRows(t, "Origin options")
	wantCell(t, rows, "retries", 1, origin.DefaultRetries)
	wantCell(t, rows, "retries", 2, origin.DefaultS3Retries)
	wantCell(t, rows, "retry-budget", 1, origin.DefaultRetryBudget)
	wantCell(t, rows, "revalidate", 1, origin.DefaultRevalidateBytes)
}

func TestTheReferenceHasTheExportedLimits(t *testing.T) {
	rows := referenceRows(t, "Limits")
	for name, value := range map[string]any{
		"--weight": node.MaxWeight, "members": node.MaxMembers, "OriginLag": node.MaxOriginLag,
		"an origin's retries": origin.MaxRetries, "tags of a cached memo value": memo.MaxTags,
		"default chunk in Go":       objects.DefaultChunkBytes,
		"an object from Client.Get": objects.MaxWholeBytes,
		"an object's version":       objects.MaxVersionBytes,
	} {
		wantCell(t, rows, name, 1, value)
	}
}

func TestTheReferenceHasTheSmallestSize(t *testing.T) {
	least, err := units.ParseSize(strings.TrimPrefix(referenceRows(t, "Group options")["size"][3], "from "))
	if err != nil {
		t.Fatal(err)
	}
	for size, code := range map[uint64]int{least: 0, least - 1: 2} {
		text := fmt.Sprintf("groups: {a: {size: %dB}}", size)
		if r := p2p("", "config", "check", file(t, "conf.yaml", text)); r.code != code {
			t.Errorf("%s: exit %d, %s; want %d", text, r.code, r.err, code)
		}
	}
}
