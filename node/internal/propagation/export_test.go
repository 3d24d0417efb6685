package propagation

import "github.com/p2pcache/p2pcache/node/internal/tenure"

const MaxRefused = maxRefusedBytes / refusalBytes

func (n *Node) Refused(group string) (keys, prefixes []tenure.Write) {
	return n.refusedKeys.of(group), n.refusedPrefixes.of(group)
}
