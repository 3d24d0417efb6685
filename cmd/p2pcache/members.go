package main

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"sync"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

const membersHelp = `List the cluster's members, as seen by the one marked "(self)". A second table lists the members that were lost (crashed or
partitioned) in the last hour, with the time and the reason. A member that left gracefully is not lost. VERSION is "-" for an
unresponsive member. A member that is "not-in-view" holds no keys: it is joining, or was excluded.

The members' current problems follow, each with its remedy: a failed join or reload, an expiring certificate, a lost quorum, a failing
origin, a lagging database and more. They do not change the exit code.

Standard error shows the view, which is the numbered list of members that a majority has agreed on. If the member has no majority,
the line names the members that it waits for. If those will not return, see "p2pcache members forget --help".

The next line reports whether it is safe to stop the next member. It is safe if all members respond, agree on the ring, and have
every entry on its owner and all its replicas, and none is the only relay of a cut link. Groups with replicas then also survive a
crash. Further lines name each member whose traffic cannot be encrypted with the secret, and say why.

--wait blocks until it is safe, and also waits for a member that is still starting. It exits with 1 after --timeout, which defaults
to 5m with --wait. The others may be safe before a restarted member is back, so deploy scripts should pass the cluster size in
--expect.

With --json, view has the view's number, leader and members, has_lease, and waiting_for. ring_hash is the same on members that agree
on the ring, lost lists the lost members, problems lists each problem with the members that have it, and safety says whether it is
safe to stop a member.`

// membersFlags are the flags of members.
type membersFlags struct {
	wait   bool
	expect int
}

func newMembersCommand() *cobra.Command {
	var f membersFlags
	cmd := newLongClientCommand("members", "", "List members and their problems, and check whether it is safe to stop one", f.run)
	config.AddSwitch(cmd.Flags(), &f.wait, "wait", "wait until it is safe to stop the next member")
	cmd.Flags().Var(config.ParsedVar(&f.expect, "", "COUNT", setting.ParseCount(maxExpected)), "expect", "minimum number of members for a stop to be safe")
	cmd.Aliases = []string{"ls"}
	cmd.SuggestFor = []string{"nodes", "peers"}
	cmd.Long = membersHelp
	cmd.Example = "  p2pcache members\n  p2pcache members --server 10.0.0.1:9999 --json\n  p2pcache members --wait --expect 3 --timeout 2m"
	cmd.AddCommand(newForgetCommand())
	return cmd
}

// maxExpected is the size of the largest cluster.
const maxExpected = 16384

func (f *membersFlags) run(ctx context.Context, s *session) error {
	safety := func(ctx context.Context) *pages.Safety {
		if doc, err := s.safety(ctx, f.expect); err == nil {
			return &doc
		}
		return nil // the list is needed most if something fails
	}
	if f.wait {
		limit := defaultWait
		if s.cmd.Flags().Changed("timeout") {
			limit = s.timeout
		}
		doc, err := s.awaitSafety(ctx, limit, f.expect)
		if err != nil {
			return fmt.Errorf("members --wait: %w", err)
		}
		safety = func(context.Context) *pages.Safety { return &doc }
	}
	return s.withTimeout(ctx, func(ctx context.Context, s *session) error { return s.listMembers(ctx, safety) })
}

func (s *session) listMembers(ctx context.Context, safety func(context.Context) *pages.Safety) error {
	ring, err := s.ring(ctx, nil)
	if err != nil {
		return fmt.Errorf("members: %w", err)
	}
	// Both requests wait for an unresponsive member, so they run together.
	var versions map[string]string
	var asked sync.WaitGroup
	asked.Go(func() { versions = s.versions(ctx) })
	verdict := safety(ctx)
	asked.Wait()
	if s.json {
		return s.printJSON(membersJSONOf(ring, versions, verdict))
	}
	rows := make([][]string, len(ring.Members))
	for i, m := range ring.Members {
		rows[i] = []string{
			m.Name, m.HTTPAddr, gossipAddr(m), orDash(m.Zone), strconv.Itoa(m.Weight),
			state(m, ring, verdict), shortVersion(versions[m.Name]),
		}
	}
	if err := s.printTable("NAME\tHTTP\tGOSSIP\tZONE\tWEIGHT\tSTATE\tVERSION", rows); err != nil {
		return err
	}
	if err := s.printLost(ring.Lost); err != nil {
		return err
	}
	if verdict != nil {
		s.printProblems(verdict.ClusterProblems)
	}
	fmt.Fprintln(s.cmd.ErrOrStderr())
	if ring.View != nil {
		fmt.Fprintln(s.cmd.ErrOrStderr(), sanitize.Line(describeView(ring.Self, ring.View)))
	}
	s.printSafety(verdict)
	return nil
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

// state returns the state of a member, and marks the member that was asked. safety may be nil.
func state(m pages.Member, ring pages.Ring, safety *pages.Safety) string {
	s := "serving"
	switch {
	case m.Unreached:
		s = "unreached"
	case m.Draining:
		s = "draining"
	case safety != nil && slices.Contains(safety.NoQuorum, m.Name):
		s = "no-quorum"
	case safety != nil && hasProblem(safety.ClusterProblems, m.Name, node.ProblemNotJoined):
		s = "not-joined"
	case ring.View != nil && slices.Contains(ring.View.WaitingFor, m.Name):
		s = "silent"
	case ring.View != nil && !slices.Contains(ring.View.Members, m.Name):
		s = "not-in-view"
	}
	if m.Name == ring.Self {
		s += " (self)"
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
	Safety  *pages.Safety     `json:"safety,omitempty"` // absent if the node has not told

	// These are the fields of pages.ClusterProblems.
	Problems        []pages.ClusterProblem `json:"problems,omitempty"`
	OmittedProblems int                    `json:"omitted_problems,omitempty"`
	ProblemsUnknown []string               `json:"problems_unknown,omitempty"`
}

// membersJSONOf moves the problems out of safety, which may be nil.
func membersJSONOf(ring pages.Ring, versions map[string]string, safety *pages.Safety) membersJSON {
	doc := membersJSON{Ring: ring}
	var problems pages.ClusterProblems
	if safety != nil {
		problems = safety.ClusterProblems
		doc.Safety = new(*safety)
		doc.Safety.ClusterProblems = pages.ClusterProblems{}
	}
	doc.Problems, doc.OmittedProblems, doc.ProblemsUnknown = problems.Problems, problems.OmittedProblems, problems.ProblemsUnknown
	for _, m := range ring.Members {
		doc.Members = append(doc.Members, versionedMember{m, versions[m.Name]})
		if safety == nil {
			doc.ProblemsUnknown = append(doc.ProblemsUnknown, m.Name)
		}
	}
	return doc
}

// versions returns the versions of the members that answer, by name. Errors are ignored, because
// the list of members is needed most if members fail.
func (s *session) versions(ctx context.Context) map[string]string {
	versions := map[string]string{}
	_ = s.page(ctx, pages.VersionsPath, nil, &versions)
	return versions
}

// pseudoVersion matches the version that Go gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`^v.*\d{14}-([0-9a-f]{7})[0-9a-f]{5}`)

// shortVersion returns only the commit of a pseudo-version, so that the table fits 80 columns.
func shortVersion(version string) string {
	return orDash(pseudoVersion.ReplaceAllString(version, "$1"))
}
