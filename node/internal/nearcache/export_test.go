package nearcache

// Bounds that tests must reach.
const (
	BarredLeases = barredLeases
	IdleLeases   = maxCredit / heartbeatCost / 2
	ReportLeases = reportLeases
	MaxOpenBytes = maxOpenBytes
	MaxHitBytes  = maxHitBytes
	ScoreFor     = scoreFor
)

// UseUpLoans has the numbers of the group's loans begin again.
func (g *Group) UseUpLoans() { g.lastLoan = maxLoan }
