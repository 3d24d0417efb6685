package nearcache

import "time"

// These methods are for package inspect. They change nothing.

// LeaseOf returns the lender of a copy, and whether the copy may be served now. The lender is 0 if
// the copy needs no lease.
func (c *Coordinator) LeaseOf(t Tag) (from ID, holds bool) {
	loan := c.loans.Load().byNumber[t.loan()]
	if loan == nil || loan.lender == nil {
		return 0, loan != nil
	}
	return loan.lender.ID, c.node.now() < time.Duration(loan.lender.until.Load())
}

// IsLentTo reports whether the directory names a member as a borrower of a key.
func (c *Coordinator) IsLentTo(key string, id ID) bool {
	for slot := range c.cfg.KeyState.Directory.Borrowers(key).All {
		if b := c.node.members.Load().bySlot[slot]; b != nil && b.ID == id {
			return true
		}
	}
	return false
}
