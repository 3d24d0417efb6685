package main

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/internal/pages"
)

const membersHelp = `List the members, as one node sees them. Members that it has lost within the last hour follow in a table of their own, with the
time and the reason. A member that has left is not lost. VERSION is "-" for a member that does not answer.

With --json, ring_hash is equal on nodes whose rings are equal, and lost members are in the field lost.`

func newMembersCommand() *cobra.Command {
	cmd := newClientCommand("members", "", "List the members, as one node sees them", listMembers)
	cmd.Use = "members"
	cmd.Aliases = []string{"ls"}
	cmd.SuggestFor = []string{"nodes", "peers"}
	cmd.Long = membersHelp
	cmd.Example = "  p2pcache members\n  p2pcache members --server 10.0.0.1:9999 --json"
	cmd.AddCommand(newForgetCommand())
	return cmd
}

func listMembers(ctx context.Context, s *session) error {
	ring, err := s.ring(ctx, nil)
	if err != nil {
		return fmt.Errorf("members: %w", err)
	}
	versions := s.versions(ctx)
	if s.json {
		doc := membersJSON{Ring: ring}
		for _, m := range ring.Members {
			doc.Members = append(doc.Members, versionedMember{m, versions[m.Name]})
		}
		return s.printJSON(doc)
	}
	rows := make([][]string, len(ring.Members))
	for i, m := range ring.Members {
		rows[i] = []string{
			m.Name, m.HTTPAddr, gossipAddr(m), orDash(m.Zone), strconv.Itoa(m.Weight), state(m, ring.Self), shortVersion(versions[m.Name]),
		}
	}
	if err := s.printTable("NAME\tHTTP\tGOSSIP\tZONE\tWEIGHT\tSTATE\tVERSION", rows); err != nil {
		return err
	}
	return s.printLost(ring.Lost)
}

// gossipAddr returns where a member gossips. That is only the port if the IP is that of its HTTP
// address, so that the table fits 80 columns.
func gossipAddr(m pages.Member) string {
	gossipHost, port, err := net.SplitHostPort(m.GossipAddr)
	if host, _, _ := net.SplitHostPort(m.HTTPAddr); err == nil && host == gossipHost {
		return ":" + port
	}
	return orDash(m.GossipAddr)
}

// state returns the state of a member, and marks the member that was asked.
func state(m pages.Member, self string) string {
	s := "serving"
	switch {
	case m.Unreached:
		s = "unreached"
	case m.Draining:
		s = "draining"
	}
	if m.Name == self {
		s += " (asked)"
	}
	return s
}

// versionedMember is a member in the JSON output.
type versionedMember struct {
	pages.Member
	Version string `json:"version,omitempty"`
}

// membersJSON is the JSON output of members.
type membersJSON struct {
	pages.Ring
	Members []versionedMember `json:"members"`
}

// versions returns the versions of the members that answer, by name. Errors are ignored, because
// the list of members is needed most if members fail.
func (s *session) versions(ctx context.Context) map[string]string {
	versions := map[string]string{}
	if s.page(ctx, pages.VersionsPath, nil, &versions) == nil {
		return versions
	}
	if doc, err := s.cluster(ctx); err == nil { // a node of an earlier release has only this page
		for _, m := range doc.Members {
			if m.Stats != nil {
				versions[m.Name] = m.Stats.Version
			}
		}
	}
	return versions
}

// pseudoVersion matches the version that Go gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`^v.*\d{14}-([0-9a-f]{7})[0-9a-f]{5}`)

// shortVersion returns only the commit of a pseudo-version, so that the table fits 80 columns.
func shortVersion(version string) string {
	return orDash(pseudoVersion.ReplaceAllString(version, "$1"))
}
