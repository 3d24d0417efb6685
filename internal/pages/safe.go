package pages

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

const (
	// SafePath is the path of the page with a Safety as JSON.
	SafePath = "/debug/safe"

	// ownSafePath is that of a member's ownSafety.
	ownSafePath = "/debug/safe/own"

	// maxUnreplicated is how many groups without replicas a member names.
	maxUnreplicated = 100
)

// Safety is the JSON document that says whether it is safe to stop the next member.
type Safety struct {
	// Safe means that all entries are at all their holders, and that no member is the only relay
	// of a cut link.
	Safe bool `json:"safe"`

	// Reasons says why that is not so, or not known. It is sorted by member.
	Reasons []Reason `json:"reasons,omitempty"`

	// Members is the number of members that were asked.
	Members int `json:"members"`

	// Unreplicated names groups that have no replicas on some member. An orderly stop hands their
	// entries over, but a crash loses them.
	Unreplicated []string `json:"unreplicated,omitempty"`

	// MinMembers is the highest floor that a member has. NoQuorum names those without a quorum.
	MinMembers int      `json:"min_members,omitempty"`
	NoQuorum   []string `json:"no_quorum,omitempty"`

	// Unencrypted has the members to which others cannot encrypt. It has no bearing on Safe.
	Unencrypted []UnencryptedMember `json:"unencrypted,omitempty"`

	// The problems have no bearing on Safe either. They are here because, unlike a Cluster, this
	// document covers all members and does not grow with their groups.
	ClusterProblems
}

// Reason is why a member makes it unsafe to stop another one. Text follows the member's name.
type Reason struct {
	Member string `json:"member"`
	Text   string `json:"text"`
}

// ownSafety is what one member knows. Its fields are those of node.Stats and Safety.
type ownSafety struct {
	Name       string `json:"name"`
	RingHash   uint64 `json:"ring_hash"`
	Incomplete string `json:"incomplete,omitempty"`
	MinMembers int    `json:"min_members,omitempty"`
	NoQuorum   bool   `json:"no_quorum,omitempty"`

	Unreplicated []string          `json:"unreplicated,omitempty"`
	Unencrypted  []UnencryptedLink `json:"unencrypted,omitempty"`
	CutLinks     []CutLink         `json:"cut_links,omitempty"`

	OwnProblems
}

func (p *Pages) ownSafety() ownSafety {
	n := p.shown.Load().node
	stats := n.Stats()
	own := ownSafety{Name: n.Self().Name, RingHash: stats.RingHash, Incomplete: stats.Incomplete}
	own.MinMembers, own.NoQuorum = stats.MinMembers, stats.NoQuorum
	own.Unencrypted = unencryptedLinks(stats.Encryption.Unencrypted)
	own.CutLinks = cutLinks(hook.Of(stats).CutLinks)
	own.OwnProblems = ownProblems(stats)
	if state := p.state(); state != "ready" && own.Incomplete == "" {
		own.Incomplete = "is " + state
	}
	// A member that has not joined knows nothing of the others' entries.
	if err := n.Ready(); err != nil && own.Incomplete == "" {
		own.Incomplete = "is " + strings.TrimPrefix(err.Error(), "node: ")
	}
	for _, g := range n.GroupSettings() {
		if g.Replicas == 1 && !g.IsAuxiliary && len(own.Unreplicated) < maxUnreplicated {
			own.Unreplicated = append(own.Unreplicated, g.Name)
		}
	}
	return own
}

// safety finds out whether it is safe to stop a member.
type safety struct {
	pages *Pages
	turn  chan struct{} // full while a request uses the following

	last  Safety
	began time.Time // when the members were first asked for last
}

// serve shares an answer only among the requests that were waiting when it was begun. An older one
// might call a cluster safe whose member was killed a moment ago.
func (s *safety) serve(w http.ResponseWriter, r *http.Request) {
	arrived := time.Now()
	select {
	case <-r.Context().Done():
		return
	case s.turn <- struct{}{}:
	}
	if !s.began.After(arrived) {
		// The members answer at different moments. One may give another one work after that has
		// answered, and be done before it answers itself. The second round finds that work.
		if s.began, s.last = time.Now(), s.askAll(); s.last.Safe {
			s.last = s.askAll()
		}
	}
	doc := s.last
	<-s.turn
	writeJSON(w, doc)
}

// askAll asks each member once. Others may wait for the answer, so it has no request's context.
func (s *safety) askAll() Safety {
	shown, own := s.pages.shown.Load(), s.pages.ownSafety()
	members := shown.node.Members()
	answers := make([]ownSafety, len(members))
	errs := forEachMember(context.Background(), members, func(ctx context.Context, i int) error {
		if members[i].Name == own.Name {
			answers[i] = own
			return nil
		}
		return shown.ask(ctx, members[i], ownSafePath, nil, &answers[i])
	})
	doc := Safety{Members: len(members)}
	unencrypted, problems := unencryptedMembers{}, map[string]OwnProblems{}
	cuts := make(map[string][]CutLink, len(members))
	for i, m := range members {
		cuts[m.Name] = answers[i].CutLinks
		problems[m.Name] = answers[i].OwnProblems
		unencrypted.add(m.Name, answers[i].Unencrypted)
		doc.Unreplicated = append(doc.Unreplicated, answers[i].Unreplicated...)
		doc.MinMembers = max(doc.MinMembers, answers[i].MinMembers)
		if answers[i].NoQuorum {
			doc.NoQuorum = append(doc.NoQuorum, m.Name)
		}
		if text := whyUnsafe(m, answers[i], errs[i], own); text != "" {
			doc.Reasons = append(doc.Reasons, Reason{m.Name, text})
		}
	}
	if len(doc.Reasons) == 0 { // else some members have not told their links, or cannot relay
		doc.Reasons = onlyRelays(cuts)
	}
	doc.Unencrypted = unencrypted.sorted()
	doc.ClusterProblems = problemsOf(problems)
	doc.Safe = len(doc.Reasons) == 0
	slices.Sort(doc.Unreplicated)
	doc.Unreplicated = slices.Compact(doc.Unreplicated)
	return doc
}

// whyUnsafe returns the Reason.Text for a member's answer, or "" if there is none.
func whyUnsafe(m node.Member, answer ownSafety, err error, own ownSafety) string {
	switch {
	case errors.Is(err, node.ErrNotEncrypted):
		return "is rejected because its connection cannot be encrypted"
	case m.Unreached:
		return "is not on the hash ring because other members cannot reach it yet"
	case m.Draining:
		return "is shutting down"
	case errors.Is(err, errNoPage):
		return "cannot report its replication state: " + err.Error()
	case errors.Is(err, context.DeadlineExceeded):
		return "is not responding"
	case err != nil:
		return "is not responding: " + rootCause(err).Error()
	case answer.Incomplete != "":
		return answer.Incomplete
	case answer.RingHash != own.RingHash:
		return "has a different member list than " + own.Name
	}
	return ""
}

// rootCause returns the innermost error, such as "connection refused".
func rootCause(err error) error {
	for inner := errors.Unwrap(err); inner != nil; inner = errors.Unwrap(err) {
		err = inner
	}
	return err
}
