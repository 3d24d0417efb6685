package node

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/redact"
)

// Problem is a condition of a member that needs an operator's attention. It is listed in
// [Stats.Problems] for as long as it lasts. The metrics, the admin dashboard and "p2pcache members"
// all show that list, and the node logs a warning when a problem begins and when it ends. Other
// packages can append to the list with [AddStats].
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
	ProblemNoQuorum      ProblemKind = "no-quorum"            // no majority, or below Config.MinMembers
	ProblemCertificate   ProblemKind = "certificate-expiring" // or expired, or not yet valid
	ProblemOriginFailing ProblemKind = "origin-failing"       // the loads of a group fail
	ProblemReloadFailed  ProblemKind = "reload-failed"        // of the configuration, or of TLS files
	ProblemDatabaseLag   ProblemKind = "database-lagging"     // pgmemo cannot keep up, or connect
	ProblemTriggersLost  ProblemKind = "triggers-lost"        // writes to a watched table go unseen

	ProblemLinkCut              ProblemKind = "link-cut"              // a member is reached through a relay
	ProblemUnencrypted          ProblemKind = "unencrypted"           // see EncryptionStats.Unencrypted
	ProblemZoneTooSmall         ProblemKind = "zone-too-small"        // a zone has too many of the replicas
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

// allProblems returns the sorted problems, for limitProblems. Call it after the functions of
// AddStats, whose problems are in s, and which may have added certificates. groups must be sorted
// by name.
func (n *Node) allProblems(s *Stats, groups []*Group) []Problem {
	all := slices.Concat( // it copies, so a slice that belongs to such a function stays as it is
		s.Problems,
		certificateProblems(s.Certificates, time.Now()),
		linkProblems(s),
		zoneProblems(s.Groups),
		n.memory.problems(),
		groupProblems(groups),
	)
	for i := range all {
		p := &all[i]
		p.Kind = ProblemKind(cmp.Or(printable(string(p.Kind), maxKindBytes), "unknown"))
		p.Subject = printable(p.Subject, maxSubjectBytes)
	}
	sortProblems(all)
	return slices.Compact(all)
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

// clusterProblems returns the problems of this member's place in the cluster.
func (n *Node) clusterProblems(s *Stats) (problems []Problem) {
	problems = append(n.joinProblems(), n.wireProblems()...)
	if s.NoQuorum && !n.authority.IsStopped() {
		problems = append(problems, n.quorumProblem())
	}
	return append(problems, n.rejectionProblems()...)
}

// rejectionProblems returns the only trace that a member with a wrong secret leaves in the cluster
// that it tries to join.
func (n *Node) rejectionProblems() (problems []Problem) {
	if n.cluster == nil {
		return nil
	}
	for _, r := range n.cluster.Rejections() {
		problems = append(problems, Problem{
			Kind:    ProblemGossipRejected,
			Subject: r.From.String(),
			Message: fmt.Sprintf("rejecting gossip from %s: %s", r.From, r.Cause),
			Remedy:  r.Remedy,
		})
	}
	return problems
}

// isolationProblem returns why this member is not on the ring of its cluster. There is at most one
// such problem: a lost address also makes a member unreachable, but has another remedy.
func (n *Node) isolationProblem() (Problem, bool) {
	select {
	case <-n.addressLost:
		return Problem{
			Kind:     ProblemAddressLost,
			Critical: true,
			Message:  n.addressFault,
			Remedy:   "restart this member so that it chooses its address again, or set " + n.cfg.nameOf("Advertise"),
		}, true
	default:
	}
	if n.cluster == nil || n.Self().GossipAddr == "" { // after SetPeers, gossip does not matter
		return n.admissionProblem()
	}
	isolation, isolated := n.cluster.Isolation()
	if !isolated {
		return n.admissionProblem()
	}
	p := Problem{Kind: ProblemNotJoined, Critical: isolation.Critical, Message: isolation.Cause, Remedy: isolation.Remedy}
	if isolation.Unreachable {
		p.Kind = ProblemUnreachable
	}
	return p, true
}

// quorumProblem describes the lack of a quorum.
func (n *Node) quorumProblem() Problem {
	s := n.authority.Status()
	p := Problem{Kind: ProblemNoQuorum, Critical: true, Message: "no quorum, so writes fail and nothing is cached: " + n.authority.Err().Error()}
	switch {
	case len(s.WaitingFor) > 0:
		p.Remedy = "restart those members, or repair the network to them; if they will not return, " +
			"run p2pcache members forget NAME for each, or call Node.ForgetLost"
	case s.MinMembers > 1:
		p.Remedy = "start the missing members, or repair the network between them; if the cluster was scaled down, lower " +
			n.cfg.nameOf("Config.MinMembers") + " by a configuration reload or Node.SetMinMembers"
	case s.Seeds > 0 && !s.HadLease:
		p.Remedy = "start more than half of the seeds, or repair the network to them; give all members the same seeds"
	default:
		p.Remedy = "check that the other members are responsive, and can be reached at their HTTP addresses"
	}
	return p
}

// problemInvalidSeed is the kind of a seed that Join cannot parse.
const problemInvalidSeed ProblemKind = "invalid-seed"

// invalidSeeds remembers what Join could not parse. A member that has joined by its other seeds
// may depend on that one at its next start. It is safe for concurrent use.
type invalidSeeds struct {
	mu       sync.Mutex // guards problems
	problems []Problem
}

func (s *invalidSeeds) note(lists []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, list := range lists {
		err := CheckSeed(list)
		if err == nil {
			continue
		}
		p := Problem{
			Kind:    problemInvalidSeed,
			Message: "ignoring an " + errors.Unwrap(err).Error(), // without the prefix of package membership
			Remedy:  "correct the list of seeds, and restart this member",
		}
		if len(s.problems) < maxProblemsOfKind && !slices.Contains(s.problems, p) {
			s.problems = append(s.problems, p)
		}
	}
}

func (s *invalidSeeds) list() []Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.problems)
}

// joinProblems returns the problems that keep a member out of its cluster, or may do so.
func (n *Node) joinProblems() []Problem {
	problems := n.invalidSeeds.list()
	p, isolated := n.isolationProblem()
	switch cutOff := n.contact.err(n.peers.View()); {
	case cutOff != nil && isolated:
		p.Critical = true
		p.Message += "; " + cutOff.Error()
	case cutOff != nil:
		p = Problem{
			Kind:     ProblemUnreachable,
			Critical: true,
			Message:  cutOff.Error(),
			Remedy:   "check the firewalls, proxies and certificates between this member and the others' HTTP addresses",
		}
	case !isolated:
		return problems
	}
	return append(problems, p)
}

// The following functions derive problems from a member's Stats. The functions of AddStats have run
// by then, so what they have appended counts too.

func certificateProblems(certificates []CertificateStats, now time.Time) (problems []Problem) {
	for _, c := range certificates {
		p := Problem{Kind: ProblemCertificate, Subject: cmp.Or(c.File, c.Subject), Remedy: "renew the certificate"}
		name := describeCertificate(c)
		switch {
		case now.Before(c.NotBefore):
			p.Critical = true
			p.Message = fmt.Sprintf("%s is not valid until %s, so TLS handshakes fail", name, inUTC(c.NotBefore))
			p.Remedy = "check the system clock, or install a certificate that is valid now"
		case !c.NotAfter.IsZero() && now.After(c.NotAfter):
			p.Critical = true
			p.Message = fmt.Sprintf("%s expired at %s, so TLS handshakes fail", name, inUTC(c.NotAfter))
		case c.Expiring:
			p.Message = fmt.Sprintf("%s expires at %s", name, inUTC(c.NotAfter))
		default:
			continue
		}
		problems = append(problems, p)
	}
	return problems
}

// tlsFileProblems reports files that were changed without a call of Node.ReloadTLS, and that the
// member cannot use. It still works, but may not start again.
func tlsFileProblems(rejected error) []Problem {
	if rejected == nil {
		return nil
	}
	return []Problem{{
		Kind:    ProblemReloadFailed,
		Subject: "TLS files",
		Message: "failed to reload the TLS files; keeping the previous certificates: " + rejected.Error(),
		Remedy:  "repair the files before you restart this member; they are checked every minute",
	}}
}

func describeCertificate(c CertificateStats) string {
	name := "TLS certificate"
	switch c.Kind {
	case "ca":
		name = "TLS CA certificate"
	case "intermediate":
		name = "intermediate TLS certificate"
	}
	if c.Subject != "" {
		name += fmt.Sprintf(" %q", c.Subject)
	}
	if c.File != "" {
		name += " in " + c.File
	}
	return "the " + name
}

func inUTC(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

func linkProblems(s *Stats) (problems []Problem) {
	for _, link := range hook.Of(s).CutLinks {
		problems = append(problems, Problem{
			Kind:    ProblemLinkCut,
			Subject: link.Member,
			Message: fmt.Sprintf("cannot reach member %s directly; relaying requests through %s", link.Member, link.Via),
			Remedy:  "check the firewalls and routes between the two members",
		})
	}
	for _, link := range s.Encryption.Unencrypted {
		effect := "traffic to member %s is not encrypted: %s"
		if link.Refused {
			effect = "refusing to send unencrypted traffic to member %s: %s"
		}
		cause, remedy := link.Cause, "enable encryption on both members"
		if i := strings.LastIndex(cause, "; "); i >= 0 { // some causes end with their own remedy
			cause, remedy = cause[:i], cause[i+len("; "):]
		}
		problems = append(problems, Problem{
			Kind:     ProblemUnencrypted,
			Critical: link.Refused,
			Subject:  link.Member,
			Message:  fmt.Sprintf(effect, link.Member, cause),
			Remedy:   remedy,
		})
	}
	return problems
}

// zoneProblems returns one problem for each zone, because a zone is too small for all groups alike.
func zoneProblems(groups []GroupStats) (problems []Problem) {
	names, loads := make(map[string][]string), make(map[string]float64)
	for i := range groups {
		for _, z := range hook.Of(&groups[i]).SmallZones {
			names[z.Zone] = append(names[z.Zone], groups[i].Name)
			loads[z.Zone] = max(loads[z.Zone], z.Load)
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(names)) {
		problems = append(problems, Problem{
			Kind:    ProblemZoneTooSmall,
			Subject: zone,
			Message: fmt.Sprintf("zone %q has too few members for its share of the replicas (groups: %s): each gets %.1f times as many entries "+
				"as a member of another zone, and evicts them early", zone, firstNames(names[zone]), loads[zone]),
			Remedy: "add members to the zone, or spread the members evenly across zones",
		})
	}
	return problems
}

// firstNames returns a text such as "a, b, c and 7 more".
func firstNames(names []string) string {
	const most = 3
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}

const (
	// snapshotPatience is how long a restore may wait for other members before that is a problem.
	// The members of a cluster that restarts do not return at the same moment.
	snapshotPatience = 30 * time.Second

	// abandonedShownFor is for how long an abandoned invalidation is a problem. How long its stale
	// value lives is not known.
	abandonedShownFor = 5 * time.Minute

	// hungShownFor is for how long an abandoned load is a problem. It may never return, and costs
	// little once no further ones follow.
	hungShownFor = 5 * time.Minute
)

// groupProblems returns the problems of a member's groups.
func groupProblems(groups []*Group) []Problem {
	problems := originProblems(groups)
	for _, g := range groups {
		if p, ok := g.snapshotProblem(); ok {
			problems = append(problems, p)
		}
		if p, ok := g.invalidationProblem(); ok {
			problems = append(problems, p)
		}
		if p, ok := g.hungProblem(); ok {
			problems = append(problems, p)
		}
	}
	return problems
}

// originProblems adds the last error only to those problems that may be listed, because redacting
// thousands of errors would slow down each scrape. groups must be sorted by name.
func originProblems(groups []*Group) (problems []Problem) {
	explained := make(map[bool]int) // by Problem.Critical
	for _, g := range groups {
		if g.options.Hidden.Gets { // its Loader has no origin
			continue
		}
		failures := g.loads.Origin.Failures()
		p, ok := g.originProblem(failures)
		if !ok {
			continue
		}
		if failures.LastError != "" && explained[p.Critical] < maxProblemsOfKind {
			p.Message += "; last error: " + redact.Secrets(failures.LastError)
		}
		explained[p.Critical]++
		problems = append(problems, p)
	}
	return problems
}

func (g *Group) originProblem(f origin.Failures) (_ Problem, ok bool) {
	p := Problem{Kind: ProblemOriginFailing, Subject: g.name}
	switch {
	case !f.IsDown && g.loads.Origin.IsBroken():
		p.Message = fmt.Sprintf("the origin of group %q fails on this member only, so other members load on its behalf", g.name)
		p.Remedy = "check this member's credentials for the origin, and its network"
	case f.Failed > 0:
		p.Critical = f.IsDown || f.FailsMostly
		p.Message = fmt.Sprintf("the origin of group %q is failing: %s", g.name, failedLoads(f))
		p.Remedy = "fix the cause of the last error; if that is the origin, check that it is up, is reachable and accepts this member's credentials"
	default:
		return p, false
	}
	return p, true
}

func failedLoads(f origin.Failures) string {
	text := fmt.Sprintf("%d of the last %d loads failed", f.Failed, f.Calls)
	if f.Calls == 1 {
		text = "the last load failed"
	}
	if f.Age > 0 {
		text += fmt.Sprintf(", %.0f min ago", f.Age.Minutes())
	}
	return text
}

// problemLoadsAbandoned is listed while a Loader ignores the end of its context.
const problemLoadsAbandoned ProblemKind = "loads-abandoned"

func (g *Group) hungProblem() (_ Problem, ok bool) {
	hung := g.loads.Origin.Hung()
	if hung.Calls == 0 || (hung.Blocked == 0 && time.Since(hung.LastAt) >= hungShownFor) {
		return Problem{}, false
	}
	p := Problem{
		Kind:     problemLoadsAbandoned,
		Critical: 2*hung.Blocked >= g.cfg.MaxLoads,
		Subject:  g.name,
		Message:  fmt.Sprintf("abandoned loads of group %q that did not return after cancellation: %d", g.name, hung.Calls),
		Remedy:   "make the loader return when its context ends, or give its client a timeout; check whether the origin hangs",
	}
	if hung.Blocked > 0 {
		p.Message += fmt.Sprintf("; %d of its %d slots for loads are blocked until a load returns", hung.Blocked, g.cfg.MaxLoads)
	}
	return p, true
}

func (g *Group) snapshotProblem() (_ Problem, ok bool) {
	if g.options.Local {
		return Problem{}, false
	}
	s := g.snapshot.Status()
	isWaiting := SnapshotState(s.State) == SnapshotWaiting && len(s.WaitingFor) > 0
	if !isWaiting || (!s.IsStuck && time.Since(s.Since) < snapshotPatience) {
		return Problem{}, false
	}
	const skip = `run "p2pcache members forget --restore NAME", or call Node.RestoreWithout; ` +
		"invalidated or overwritten values may then reappear"
	p := Problem{
		Kind:    ProblemSnapshotStuck,
		Subject: g.name,
		Message: fmt.Sprintf("cannot restore the snapshot of group %q: waiting for %s to rejoin", g.name, firstNames(s.WaitingFor)),
		Remedy:  "start the missing members; if one will not return, " + skip,
	}
	if s.IsStuck {
		p.Message = fmt.Sprintf("cannot restore the snapshot of group %q: %s", g.name, s.Reason)
		p.Remedy = "to skip that member, " + skip
	}
	return p, true
}

func (g *Group) invalidationProblem() (_ Problem, ok bool) {
	p := Problem{Kind: ProblemInvalidationsFailing, Subject: g.name}
	pending, _ := g.retries.Stats()
	switch {
	case g.retries.HasAbandoned(abandonedShownFor):
		p.Critical = true
		p.Message = fmt.Sprintf("invalidations in group %q failed in the last %.0f minutes and will not be retried, "+
			"so stale values may be served", g.name, abandonedShownFor.Minutes())
		p.Remedy = "see this member's log for the keys; once all members are reachable, invalidate them again or purge the group"
	case pending > 0:
		p.Message = fmt.Sprintf("failed invalidations in group %q are being retried (%d pending), "+
			"and stale values may be served until they succeed", g.name, pending)
		p.Remedy = "check for members that are down or unreachable"
	default:
		return p, false
	}
	return p, true
}
