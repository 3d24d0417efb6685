package lend_test

import "testing"

func TestAClosedGroupHasRevokedAllAndLendsNothing(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.cut()
		took := timed(owner.Close)
		if took != lease || b.serves("k") || owner.reserved.Load() != 0 {
			t.Errorf("Close took %v, and leaves %d bytes, or a copy", took, owner.reserved.Load())
		}
	})
	inPair(t, func(_ *cluster, owner, b *member) {
		if owner.Close(); b.borrows(owner, "k") {
			t.Error("a closed group lends")
		}
	})
}

func TestAClosedGroupServesNoCopyAndDelaysNoWrite(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		if b.Close(); b.serves("k") || b.From(owner.id) != nil || b.Unleased() != nil {
			t.Error("it serves a copy, or has a loan")
		}
		if took := owner.write("k"); took != 0 {
			t.Errorf("the write took %v", took)
		}
	})
}

func TestToCloseAGroupLeavesTheNextOneOfItsName(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		earlier := b.Group
		b.Group = b.open("group", directoryBytes)
		earlier.Close()
		b.borrow(owner, "k")
		if owner.write("k"); b.serves("k") {
			t.Error("the new group gets no revocations")
		}
	})
}
