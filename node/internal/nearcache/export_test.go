package nearcache

import "context"

// Bounds that tests must reach.
const (
	BarredLeases = barredLeases
	IdleLeases   = maxCredit / heartbeatCost / 2
	ReportLeases = reportLeases
	MaxOpenBytes = maxOpenBytes
	MaxHitBytes  = maxHitBytes
	ScoreFor     = scoreFor
)

// AwaitLease is Loan.AwaitLease for a copy.
func (c *Coordinator) AwaitLease(ctx context.Context, t Tag) {
	if loan := c.loans.Load().byNumber[t.loan()]; loan != nil {
		loan.AwaitLease(ctx)
	}
}

// UseUpLoans has the numbers of the group's loans begin again.
func (c *Coordinator) UseUpLoans() { c.lastLoan = maxLoan }
