//go:build release

package bench

// The tag "release" builds this program against the node of a release, as a baseline. It leaves out
// the benchmarks of memo and pgmemo, whose API a release may lack. This file stands in for them.

var shopRivals []string

type (
	shopLayer int
	replica   struct{}
)

func (*replica) newVisitor(*generator) requester { panic("a release build has no shop") }
