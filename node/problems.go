package node

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Problem is a condition of a member that needs an operator's attention. It is listed in
// [Stats.Problems] for as long as it lasts. The metrics, the admin dashboard and "p2pcache members"
// all show that list. Other packages can append to it with [AddStats].
type Problem struct {
	// Kind is a label of the metric p2pcache_problems, so it must come from a small, fixed set.
	Kind ProblemKind

	// Critical is true if requests fail or results may be wrong. Otherwise it is a warning.
	Critical bool

	// Subject names the group, table, file or other member that is affected. It is empty if the
	// problem concerns the whole member.
	Subject string

	// Message says what has failed and why, and names the Subject. Remedy says what to do. Both
	// are human-readable text that may change between releases. They begin in lower case, end
	// without a period, and must not contain secrets. [Node.Stats] shortens long texts, and
	// replaces characters that are not printable.
	Message, Remedy string
}

// ProblemKind classifies a [Problem]. Programs may define their own kinds.
type ProblemKind string

// The kinds of problems that p2pcache reports.
const (
	ProblemNotJoined     ProblemKind = "not-joined"           // no seed has accepted the member
	ProblemNoQuorum      ProblemKind = "no-quorum"            // see Config.MinMembers
	ProblemCertificate   ProblemKind = "certificate-expiring" // or expired, or not yet valid
	ProblemOriginFailing ProblemKind = "origin-failing"       // the loads of a group fail
	ProblemReloadFailed  ProblemKind = "reload-failed"        // of the configuration, or of TLS files
	ProblemDatabaseLag   ProblemKind = "database-lagging"     // pgmemo cannot keep up, or connect
	ProblemTriggersLost  ProblemKind = "triggers-lost"        // writes to a watched table go unseen

	ProblemLinkCut              ProblemKind = "link-cut"              // see Stats.CutLinks
	ProblemUnencrypted          ProblemKind = "unencrypted"           // see EncryptionStats.Unencrypted
	ProblemZoneTooSmall         ProblemKind = "zone-too-small"        // see GroupStats.SmallZones
	ProblemSnapshotStuck        ProblemKind = "snapshot-stuck"        // a restore needs intervention
	ProblemInvalidationsFailing ProblemKind = "invalidations-failing" // see GroupStats.PendingRemovals
	ProblemUnreachable          ProblemKind = "unreachable"           // other members cannot connect to it
	ProblemGossipRejected       ProblemKind = "gossip-rejected"       // another host keeps failing to join
	ProblemAddressLost          ProblemKind = "address-lost"          // see Node.AddressLost
)

// These bound Stats.Problems, which each member sends to the dashboard every few seconds.
const (
	maxProblems       = 200
	maxProblemsOfKind = 20

	maxKindBytes    = 64
	maxSubjectBytes = 256
	maxMessageBytes = 1024 // also of a remedy
)

// listProblems returns Stats.Problems. Call it after the functions of AddStats, whose problems are
// in s, and which may have added certificates. groups must be sorted by name.
func listProblems(s *Stats, groups []*Group) []Problem {
	all := slices.Concat( // it copies, so a slice that belongs to such a function stays as it is
		s.Problems,
		certificateProblems(s.Certificates, time.Now()),
		linkProblems(s),
		zoneProblems(s.Groups),
		groupProblems(groups),
	)
	for i := range all {
		p := &all[i]
		p.Kind = ProblemKind(cmp.Or(printable(string(p.Kind), maxKindBytes), "unknown"))
		p.Subject = printable(p.Subject, maxSubjectBytes)
	}
	sortProblems(all)
	return limitProblems(slices.Compact(all))
}

// limitProblems returns the first of some sorted problems, with texts that are safe to show.
func limitProblems(all []Problem) (listed []Problem) {
	counts := make(map[ProblemKind]int) // listed or not
	last := make(map[ProblemKind]int)   // an index of listed
	shown := make(map[ProblemKind]int)
	for _, p := range all {
		counts[p.Kind]++
		if shown[p.Kind] == maxProblemsOfKind || len(listed) == maxProblems {
			continue
		}
		shown[p.Kind]++
		last[p.Kind] = len(listed)
		p.Message = printable(p.Message, maxMessageBytes)
		p.Remedy = printable(p.Remedy, maxMessageBytes)
		listed = append(listed, p)
	}
	for kind, i := range last {
		if more := counts[kind] - shown[kind]; more > 0 {
			listed[i].Message += fmt.Sprintf(" (and %d more of this kind)", more)
		}
	}
	return listed
}

// printable returns one line of valid UTF-8 with about the first most bytes of a text.
func printable(text string, most int) string {
	if len(text) > most {
		text = strings.ToValidUTF8(text[:most], "") + "..."
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
}

// sortProblems establishes the order of Stats.Problems.
func sortProblems(problems []Problem) {
	rank := func(p Problem) int {
		if p.Critical {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Subject, b.Subject))
	})
}
