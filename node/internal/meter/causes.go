package meter

// Cause says why a Get has needed a load. See the constants of node.MissCause.
type Cause uint8

// The causes. Unknown is not counted. The values of package memo have these numbers.
const (
	Unknown Cause = iota
	FirstUse
	Expiry
	Eviction
	Invalidation
	LostTag
	ChangedType
	Uncached
	Failure
	Bypass
	NumCauses
)
