package node

// FailureCause is the reason why a Get has failed. See [GroupStats.FailedGets].
type FailureCause string

// The causes of a failed Get.
const (
	FailureOrigin      FailureCause = "origin"      // the Loader failed or timed out
	FailureOverloaded  FailureCause = "overloaded"  // see ErrOverloaded
	FailureUnavailable FailureCause = "unavailable" // a member is unreachable, or there is no quorum
	FailureBehind      FailureCause = "behind"      // a change feed lags: see memo.ErrBehind
	FailureTooLarge    FailureCause = "too-large"   // see ErrTooLarge
	FailureCanceled    FailureCause = "canceled"    // the caller's context ended
	FailureOther       FailureCause = "other"
)
