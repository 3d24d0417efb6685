package pages

import (
	"cmp"
	"slices"

	"github.com/p2pcache/p2pcache/node"
)

// maxUnencrypted is how many members without encryption one member names on a page.
const maxUnencrypted = 100

// Encryption has the fields of node.EncryptionStats.
type Encryption struct {
	By          string            `json:"by,omitempty"`
	Setting     string            `json:"setting"`
	Unencrypted []UnencryptedLink `json:"unencrypted,omitempty"`
}

// UnencryptedLink has the fields of node.UnencryptedLink.
type UnencryptedLink struct {
	Member  string `json:"member"`
	Cause   string `json:"cause"`
	Refused bool   `json:"refused,omitempty"`
}

func encryption(s node.EncryptionStats) *Encryption {
	return &Encryption{By: s.By, Setting: s.Setting.String(), Unencrypted: unencryptedLinks(s.Unencrypted)}
}

func unencryptedLinks(links []node.UnencryptedLink) (all []UnencryptedLink) {
	for _, l := range links[:min(len(links), maxUnencrypted)] {
		all = append(all, UnencryptedLink{Member: l.Member, Cause: l.Cause, Refused: l.Refused})
	}
	return all
}

// UnencryptedMember is a member to which others cannot encrypt their connections, for one cause.
type UnencryptedMember struct {
	UnencryptedLink
	From []string `json:"from"` // those others, sorted
}

// unencryptedMembers collects what members report: for each link, the names of those who have it.
type unencryptedMembers map[UnencryptedLink][]string

func (u unencryptedMembers) add(from string, links []UnencryptedLink) {
	for _, link := range links {
		u[link] = append(u[link], from)
	}
}

// sorted returns the members by name.
func (u unencryptedMembers) sorted() (all []UnencryptedMember) {
	for link, from := range u {
		slices.Sort(from)
		all = append(all, UnencryptedMember{link, from})
	}
	slices.SortFunc(all, func(a, b UnencryptedMember) int {
		return cmp.Or(cmp.Compare(a.Member, b.Member), slices.Compare(a.From, b.From))
	})
	return all
}

func unencryptedOf(members []MemberStats) []UnencryptedMember {
	all := unencryptedMembers{}
	for _, m := range members {
		if m.Stats != nil && m.Stats.Encryption != nil {
			all.add(m.Name, m.Stats.Encryption.Unencrypted)
		}
	}
	return all.sorted()
}
