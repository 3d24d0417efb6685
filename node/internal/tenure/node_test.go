package tenure_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A question comes from the network. Whatever it says, it hides no value unless it is from a
// member.
func FuzzAnswer(f *testing.F) {
	const member = 2
	f.Add([]byte("\x09\x02\x00\x00\x00\x00\x00\x00\x00\x11\x01\x00\x00\x00\x00\x00\x00\x00\x18\x01\x58\xff\xff\xff\xff\xff\xff\xff\xff\x7f\x60\x01"))
	f.Add([]byte("\xff"))
	f.Fuzz(func(t *testing.T, question []byte) {
		var n tenure.Node
		n.Init(tenure.Config{
			Context: t.Context(), Clock: new(hlc.Clock), Timing: tenure.Timing{Pause: time.Second, Term: time.Second},
		})
		n.SetView(tenure.View{Self: tenure.Member{ID: 1, OnRing: true}, Others: []tenure.Member{{ID: member, OnRing: true}}})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		answer, err := n.Answer(ctx, question)
		if (err == nil) == (len(answer) == 0) || !n.Trusts(0) && !bytes.Contains(question, []byte{member, 0, 0, 0, 0, 0, 0, 0}) {
			t.Errorf("the answer is %q, %v; it trusts what it holds: %v", answer, err, n.Trusts(0))
		}
	})
}
