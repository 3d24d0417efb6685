package view

import "time"

// SetFoundAfter changes [Config.FoundAfter]. That setting is an exception in docs/trust.md, because
// a minority cannot tell these histories apart:
//
//  1. The other members have lost their hosts.
//  2. They are cut off, and still serve.
func (n *Node) SetFoundAfter(d time.Duration) { n.cfg.FoundAfter = d }
