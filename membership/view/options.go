package view

import "time"

// SetFoundAfter changes [Config.FoundAfter].
func (n *Node) SetFoundAfter(d time.Duration) { n.cfg.FoundAfter = d }
