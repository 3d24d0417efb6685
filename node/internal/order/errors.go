package order

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/transport"
)

// Refusal says why a write was not made.
type Refusal struct {
	Code transport.Code
	Text string
}

// Error returns the Text.
func (r *Refusal) Error() string { return r.Text }

// After a refusal with one of these codes, the writer asks again.
const (
	NotNow   = transport.Unavailable // the owner cannot order writes at the moment
	NotOwner = transport.Superseded  // by the member's ring, another member owns the key
	Expired  = transport.Timeout     // the request has arrived after its Change.Expires
)

// mayPass reports whether the same write may be made a moment later.
func (r *Refusal) mayPass() bool { return r.Code == NotNow || r.Code == NotOwner || r.Code == Expired }

// UnreachableError is the UnreachableError of package node.
type UnreachableError struct {
	Members []string
	Err     error
}

// Error returns a text that names the members.
func (e *UnreachableError) Error() string {
	if len(e.Members) == 0 {
		return fmt.Sprint(e.Err)
	}
	return fmt.Sprintf("could not reach %s: %v", strings.Join(e.Members, ", "), e.Err)
}

// Unwrap returns Err.
func (e *UnreachableError) Unwrap() error { return e.Err }

// Merge merges the errors of one call into one *UnreachableError. If there is an error of another
// kind, it returns that.
func Merge(errs ...error) error {
	var merged UnreachableError
	for _, err := range errs {
		var missed *UnreachableError
		switch {
		case errors.As(err, &missed):
			if len(merged.Members) == 0 && len(missed.Members) > 0 {
				// An error without members comes from a member that passed the write on, and its
				// text names members again.
				merged.Err = missed.Err
			}
			merged.Members = append(merged.Members, missed.Members...)
			merged.Err = cmp.Or(merged.Err, missed.Err)
		case err != nil:
			return err
		}
	}
	if merged.Err == nil {
		return nil
	}
	slices.Sort(merged.Members)
	merged.Members = slices.Compact(merged.Members)
	return &merged
}
