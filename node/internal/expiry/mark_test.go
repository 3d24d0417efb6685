package expiry_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
)

func TestAnExpiredValueReplacesAnErrorOnlyIfBothLoadsAllowIt(t *testing.T) {
	p := newPolicy()
	e := load(p, second, expiry.NewMark(0, time.Minute)|expiry.ForPrevious)
	e.TTL -= time.Minute
	if !p.MayReplaceError(&e, 0) || !p.MayReplaceError(&e, expiry.NewMark(0, second)) || p.MayReplaceError(&e, expiry.NeverStale) {
		t.Error("within its time, the failed load does not decide")
	}
	if p.MayReplaceError(&e, expiry.NewMark(0, -1)) {
		t.Error("a negative IfError allows more than a group without StaleIfError")
	}
	if e.TTL -= second; p.MayReplaceError(&e, 0) {
		t.Error("it replaces an error after its time")
	}
}
