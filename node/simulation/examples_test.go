package simulation_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
)

// These tests show the model of shared keys some good and bad histories. The first two arguments of
// each call say when it began and ended.

func setCall(first, last int64, data string) *operation {
	return &operation{what: "Set", first: first, last: last, effect: sets, update: node.Update{Data: []byte(data)}}
}

func removeCall(first, last int64) *operation {
	return &operation{what: "Remove", first: first, last: last, effect: removes}
}

// getCall is a Get, or with a CAS number a GetItem. Empty data mean that the key was not found.
func getCall(first, last int64, data string, cas uint64) *operation {
	return &operation{what: "Get", first: first, last: last, got: content{found: data != "", data: data, cas: cas}}
}

func updateCall(first, last int64, u node.Update, data string, cas uint64) *operation {
	o := getCall(first, last, data, cas)
	o.what, o.effect, o.update = describe(u), updates, u
	return o
}

func (o *operation) failing(err error) *operation {
	o.err = err
	return o
}

func TestModelChecksLinearizability(t *testing.T) {
	const noOrder, sameCAS = "no order", "two writes have the CAS number"
	var (
		timeout   = context.DeadlineExceeded
		increment = node.Update{Op: node.Increment, Delta: 1}
		touch     = node.Update{Op: node.Touch}
		add       = node.Update{Op: node.Add, Data: []byte("b")}
		putIf7    = node.Update{Op: node.Put, Data: []byte("b"), CAS: 7}
	)
	// Each history begins with a Set of "1" from 1 to 2.
	for name, c := range map[string]struct {
		calls []*operation
		want  string // in the error; empty: no error
	}{
		"a Get finds the last value": {[]*operation{setCall(3, 4, "b"), getCall(5, 6, "b", 0)}, ""},
		"a Get finds an old value":   {[]*operation{setCall(3, 4, "b"), getCall(5, 6, "1", 0)}, noOrder},
		"Gets during a write find the new value and then the old one": {
			[]*operation{setCall(3, 9, "b"), getCall(4, 5, "b", 0), getCall(6, 7, "1", 0)}, noOrder,
		},
		"a Get during a write finds nothing": {[]*operation{setCall(3, 9, "b"), getCall(4, 5, "", 0)}, noOrder},
		"a Get during a write finds an older value": {
			[]*operation{setCall(3, 4, "b"), setCall(5, 9, "c"), getCall(6, 7, "1", 0)}, noOrder,
		},
		"Gets after two writes disagree": {
			[]*operation{setCall(3, 6, "b"), setCall(4, 5, "c"), getCall(7, 10, "b", 0), getCall(8, 9, "c", 0), getCall(11, 12, "b", 0)}, noOrder,
		},
		"increments are in another order than their calls": {
			[]*operation{updateCall(3, 6, increment, "3", 8), updateCall(4, 5, increment, "2", 7)}, "",
		},
		"increments return the same number": {
			[]*operation{updateCall(3, 6, increment, "2", 8), updateCall(4, 5, increment, "2", 7)}, noOrder,
		},
		"a Set takes effect twice": {
			[]*operation{setCall(3, 9, "5"), updateCall(4, 5, increment, "6", 7), getCall(10, 11, "5", 0)}, noOrder,
		},
		"a key survives its removal during a Touch": {
			[]*operation{removeCall(3, 6), updateCall(4, 5, touch, "1", 7), getCall(7, 8, "1", 0)}, noOrder,
		},
		"a write that failed has no effect": {[]*operation{updateCall(3, 4, increment, "", 0).failing(timeout), getCall(5, 6, "1", 0)}, ""},
		"a write that failed takes effect":  {[]*operation{updateCall(3, 4, increment, "", 0).failing(timeout), getCall(5, 6, "2", 0)}, ""},
		"a write that failed takes effect twice": {
			[]*operation{updateCall(3, 4, increment, "", 0).failing(timeout), getCall(5, 6, "3", 0)}, noOrder,
		},
		"a write that failed with an item has no effect": {
			[]*operation{updateCall(3, 4, increment, "2", 7).failing(timeout), getCall(5, 6, "1", 0)}, noOrder,
		},
		"an Add finds the key":         {[]*operation{updateCall(3, 4, add, "", 0).failing(node.ErrExists)}, ""},
		"an Add replaces the key":      {[]*operation{updateCall(3, 4, add, "b", 7)}, noOrder},
		"a Touch does not find a key":  {[]*operation{updateCall(3, 4, touch, "", 0).failing(node.ErrNotFound)}, noOrder},
		"a Touch keeps the CAS number": {[]*operation{getCall(3, 4, "1", 7), updateCall(5, 6, touch, "1", 7), updateCall(7, 8, putIf7, "b", 8)}, ""},
		"a Touch changes it":           {[]*operation{getCall(3, 4, "1", 7), updateCall(5, 6, touch, "1", 8)}, noOrder},
		"the right CAS number is refused": {
			[]*operation{getCall(3, 4, "1", 7), updateCall(5, 6, putIf7, "", 0).failing(node.ErrConflict)}, noOrder,
		},
		"an old CAS number is refused": {
			[]*operation{getCall(3, 4, "1", 7), setCall(5, 6, "c"), updateCall(7, 8, putIf7, "", 0).failing(node.ErrConflict)}, "",
		},
		"an old CAS number is accepted": {[]*operation{getCall(3, 4, "1", 7), setCall(5, 6, "c"), updateCall(7, 8, putIf7, "b", 8)}, noOrder},
		"a write keeps the CAS number":  {[]*operation{getCall(3, 4, "1", 7), updateCall(5, 6, increment, "2", 7)}, sameCAS},
	} {
		t.Run(name, func(t *testing.T) {
			wantError(t, checkOrder(append(c.calls, setCall(1, 2, "1")), leeway{}, mostSteps), c.want)
		})
	}
}

func TestReplicasExplainAnOldValueOnlyDuringAWrite(t *testing.T) {
	history := []*operation{setCall(1, 2, "1"), setCall(3, 9, "b"), getCall(4, 5, "b", 0), getCall(6, 7, "1", 0)}
	wantError(t, checkOrder(history, leeway{replicated: true}, mostSteps), "")
	wantError(t, checkOrder(append(history, getCall(10, 11, "1", 0)), leeway{replicated: true}, mostSteps), "no order")
}

func TestAnEvictionExplainsAMissingKeyButNoOldValue(t *testing.T) {
	add := node.Update{Op: node.Add, Data: []byte("b")}
	for name, c := range map[string]struct {
		calls []*operation
		want  string
	}{
		"one member has evicted the key":    {[]*operation{getCall(3, 4, "", 0), getCall(5, 6, "1", 0)}, ""},
		"the owner has evicted the key":     {[]*operation{updateCall(3, 4, add, "b", 7)}, ""},
		"a replica serves what was before":  {[]*operation{updateCall(3, 4, add, "b", 7), getCall(5, 6, "1", 0)}, "no order"},
		"a value is back after its removal": {[]*operation{getCall(3, 4, "", 0), removeCall(5, 6), getCall(7, 8, "1", 0)}, "no order"},
	} {
		t.Run(name, func(t *testing.T) {
			wantError(t, checkOrder(append(c.calls, setCall(1, 2, "1")), leeway{evicts: true}, mostSteps), c.want)
		})
	}
}

func TestACheckThatRunsOutOfStepsIsAFinding(t *testing.T) {
	history := []*operation{getCall(100, 101, "1", 0)}
	for i := range int64(8) {
		history = append(history, setCall(1+i, 50+i, fmt.Sprint(1+i)))
	}
	wantError(t, checkOrder(history, leeway{}, mostSteps), "")
	wantError(t, checkOrder(history, leeway{}, 100), "too few steps")
}

func TestModelChecksThatWritesApplyOnce(t *testing.T) {
	for _, c := range []struct{ value, want string }{
		{"made last", ""},
		{"made failed last", ""},
		{"last", ""}, // a crash has lost the key
		{"made made last", "twice"},
		{"failed made failed last", "twice"},
		{"made refused last", "refused"},
		{"made other last", "nobody wrote"},
		{"made", "no effect"},
	} {
		t.Run(c.value, func(t *testing.T) {
			u := node.Update{Op: node.Append}
			wantError(t, checkOnce(map[string]*operation{
				"made":    updateCall(1, 2, u, "made", 7),
				"failed":  updateCall(3, 4, u, "", 0).failing(context.DeadlineExceeded),
				"refused": updateCall(5, 6, u, "", 0).failing(node.ErrNotFound),
				"last":    updateCall(7, 8, u, c.value, 8),
			}), c.want)
		})
	}
}

// wantError fails unless err contains want. If want is empty, err must be nil.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("the error is %v, want %q", err, want)
	}
}
