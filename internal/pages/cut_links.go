package pages

import (
	"fmt"
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/internal/hook"
)

// CutLink is a member that another one reaches only through a relay, as in hook.CutLink.
type CutLink struct {
	Member     string  `json:"member"`
	Via        string  `json:"via"`
	AgeSeconds float64 `json:"age_seconds"`
}

func cutLinks(links []hook.CutLink) (all []CutLink) {
	for _, l := range links {
		all = append(all, CutLink{Member: l.Member, Via: l.Via, AgeSeconds: secondsSince(l.Since)})
	}
	return all
}

// onlyRelays returns a Reason for each member whose stop would separate two others, sorted by
// member. cuts has all members, each with the links that it relays. A link that is cut in one
// direction counts as cut in both, because a member finds that out only when it needs the link.
func onlyRelays(cuts map[string][]CutLink) (reasons []Reason) {
	isCut := make(map[[2]string]bool)
	for from, links := range cuts {
		for _, l := range links {
			isCut[[2]string{from, l.Member}] = true
			isCut[[2]string{l.Member, from}] = true
		}
	}
	members := slices.Sorted(maps.Keys(cuts))
	texts := make(map[string]string)
	for _, from := range members {
		for _, l := range cuts[from] {
			couldRelay := func(other string) bool {
				isInvolved := other == from || other == l.Member || other == l.Via
				return !isInvolved && !isCut[[2]string{from, other}] && !isCut[[2]string{other, l.Member}]
			}
			if texts[l.Via] == "" && !slices.ContainsFunc(members, couldRelay) {
				texts[l.Via] = fmt.Sprintf("is the only relay between %s and %s, whose link is cut", from, l.Member)
			}
		}
	}
	for _, relay := range slices.Sorted(maps.Keys(texts)) {
		reasons = append(reasons, Reason{relay, texts[relay]})
	}
	return reasons
}
