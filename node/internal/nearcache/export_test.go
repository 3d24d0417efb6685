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
func (g *Group) AwaitLease(ctx context.Context, t Tag) {
	if loan := g.loans.Load().byNumber[t.loan()]; loan != nil {
		loan.AwaitLease(ctx)
	}
}

// UseUpLoans has the numbers of the group's loans begin again.
func (g *Group) UseUpLoans() { g.lastLoan = maxLoan }
