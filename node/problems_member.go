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
)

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
func joinProblems(n *Node) []Problem {
	problems := n.invalidSeeds.list()
	p, isolated := isolationProblem(n)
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
	for _, link := range s.CutLinks {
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
		for _, z := range groups[i].SmallZones {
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
