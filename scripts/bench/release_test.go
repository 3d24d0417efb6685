//go:build release

package bench

// The tag "release" builds this program against the node of a release, as a baseline. It leaves out
// the benchmarks of memo, pgmemo and encryption, whose API a release may lack. This file has stubs
// for them.

var shopRivals, encryptionRivals []string

func serveSecured(string) error { panic("a release build has no benchmark of encryption") }

func serveBlog() error { panic("a release build has no blog") }

type (
	shopLayer int
	replica   struct{}
)

func (*replica) newVisitor(*generator) requester { panic("a release build has no shop") }
