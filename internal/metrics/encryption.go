package metrics

import "github.com/p2pcache/p2pcache/node"

var unencryptedPeer = desc("p2pcache_unencrypted_peer",
	"1 for each peer to which this member cannot encrypt, by what becomes of the traffic: sent or refused.", "peer", "traffic")

// unencrypted has no label for the cause, which may quote text from the network.
func (m *reporter) unencrypted(links []node.UnencryptedLink) {
	for _, link := range links {
		traffic := "sent"
		if link.Refused {
			traffic = "refused"
		}
		m.gauge(unencryptedPeer, 1, link.Member, traffic)
	}
}
