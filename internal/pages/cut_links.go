package pages

import "github.com/p2pcache/p2pcache/node"

// CutLink is a member that another one reaches only through a relay, as in node.CutLink.
type CutLink struct {
	Member     string  `json:"member"`
	Via        string  `json:"via"`
	AgeSeconds float64 `json:"age_seconds"`
}

func cutLinks(links []node.CutLink) (all []CutLink) {
	for _, l := range links {
		all = append(all, CutLink{Member: l.Member, Via: l.Via, AgeSeconds: secondsSince(l.Since)})
	}
	return all
}
