package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/internal/pages"
)

const groupsHelp = `List the groups of all members, with the settings that should be the same on every member.

If members disagree, a group gets one row per combination of settings, and one row for the members that lack the group. DIFFERS
lists the settings that differ. Unresponsive members are reported on standard error.

With --json, the field differs is omitted for a group that is the same on all members.`

func newGroupsCommand() *cobra.Command {
	cmd := newClientCommand("groups", "", "List groups and the settings that differ between members", listGroups)
	cmd.Long = groupsHelp
	cmd.Example = "  p2pcache groups\n  p2pcache groups --json | jq '.groups[] | select(.differs)'"
	return cmd
}

func listGroups(ctx context.Context, s *session) error {
	var doc pages.Groups
	if err := s.page(ctx, pages.GroupsPath, nil, &doc); err != nil {
		return fmt.Errorf("groups: %w", err)
	}
	if s.json {
		return s.printJSON(doc)
	}
	var rows [][]string
	for _, g := range doc.Groups {
		rows = append(rows, groupRows(g, len(doc.NotCompared) == 0)...)
	}
	err := s.printTable("GROUP\tTTL\tREPLICAS\tMAX-VALUE\tHOLDS\tMEMBERS\tDIFFERS", rows)
	printFailures(s, "groups: cannot compare the groups of a member", doc.NotCompared)
	return err
}

// groupRows returns the rows of a group. complete says that all members have answered.
func groupRows(g pages.Group, complete bool) (rows [][]string) {
	differs := strings.TrimSuffix(strings.TrimSuffix(strings.Join(g.Differs, ","), "missing"), ",")
	for _, v := range g.Variants {
		ttl, holds, members := "none", "values", memberNames(v.MemberSet)
		if v.TTL > 0 {
			ttl = v.TTL.String()
		}
		if v.Objects {
			holds = "objects"
		}
		if complete && len(g.Differs) == 0 {
			members = "all"
		}
		rows = append(rows, []string{g.Name, ttl, strconv.Itoa(v.Replicas), sizeOf(uint64(v.MaxValueBytes)), holds, members, orDash(differs)})
	}
	if g.Missing.Count > 0 {
		rows = append(rows, []string{g.Name, "-", "-", "-", "-", memberNames(g.Missing), "missing"})
	}
	return rows
}

// memberNames names the first few members of a set, and counts the others.
func memberNames(set pages.MemberSet) string {
	const most = 3
	named := set.Members[:min(len(set.Members), most)]
	if more := set.Count - len(named); more > 0 {
		return fmt.Sprintf("%s,+%d", strings.Join(named, ","), more)
	}
	return strings.Join(named, ",")
}

// printFailures names the members that gave no answer, on standard error.
func printFailures(s *session, what string, failures []pages.Failure) {
	for _, f := range failures {
		printWarnings(s.cmd, []string{fmt.Sprintf("%s: %s: %s", what, f.Member, f.Error)})
	}
}
