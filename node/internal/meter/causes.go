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

// FailureCause says why a Get has failed. See the constants of node.FailureCause.
type FailureCause uint8

// The causes of a failed Get.
const (
	FailedOrigin FailureCause = iota
	FailedOverloaded
	FailedUnavailable
	FailedBehind
	FailedTooLarge
	FailedCanceled
	FailedOther
	NumFailureCauses
)
