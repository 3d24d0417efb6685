// Package history records the calls of concurrent callers, and checks that the calls on each key
// are linearizable. The group must have no origin, and must neither evict nor expire values.
package history

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Op says what a call does to a key, whatever the protocol.
type Op uint8

// The operations are those of memcached, unless a comment says otherwise.
const (
	Get Op = iota
	Set
	Add
	Replace
	Append
	Prepend
	CompareAndSwap
	Increment
	Decrement
	Touch
	GetAndTouch
	Delete
	CompareAndDelete
	Remove       // like Delete, but the reply does not say whether the key existed
	RemovePrefix // removes all keys that begin with the call's key, which may be empty
)

// Outcome is the kind of a reply.
type Outcome string

// The outcomes of a call.
const (
	OK        Outcome = "ok"
	NotFound  Outcome = "not found"
	NotStored Outcome = "not stored"
	Conflict  Outcome = "conflict"
	NotNumber Outcome = "not a number"
	Unknown   Outcome = "unknown" // no reply, or an error: the call took effect once or never
)

// Call is a request and its reply. No two writes may leave the same value in a key. A value then
// stands for its cas number, which only a new value changes.
type Call struct {
	Op      Op
	Command string // the name in the protocol
	Node    string
	Key     string
	Value   string // to store, append or prepend
	Delta   uint64 // to add or subtract
	Seen    string // the value that was read with the cas number of a comparison

	Outcome Outcome
	Got     string // the value in the reply
	Err     error  // why the outcome is Unknown

	Began, Ended time.Duration
}

// String formats the call as one line.
func (c Call) String() string {
	request := strings.TrimSpace(fmt.Sprintf("%s %s %.60s", c.Command, c.Key, c.Value))
	if c.Delta != 0 {
		request += fmt.Sprint(" by ", c.Delta)
	}
	if c.Seen != "" {
		request += fmt.Sprintf(" if %.60s", c.Seen)
	}
	reply := strings.TrimSpace(fmt.Sprintf("%s %.60s", c.Outcome, c.Got))
	if c.Err != nil {
		reply += fmt.Sprintf(" (%v)", c.Err)
	}
	return fmt.Sprintf("%.4f-%.4fs %s: %s: %s", c.Began.Seconds(), c.Ended.Seconds(), c.Node, request, reply)
}

// mayHaveWritten reports whether the call is a write that was not turned down.
func (c Call) mayHaveWritten() bool {
	return c.Op != Get && (c.Outcome == OK || c.Outcome == Unknown)
}

// missing is the state of a key without a value. Values are never empty.
const missing = ""

// step applies the call to a key's value. It reports whether the call had the right reply.
func (c Call) step(value string) (right bool, next string) {
	outcome, next := c.apply(value)
	if c.Outcome == Unknown {
		return true, next
	}
	hasValue := c.Op == Get || c.Op == GetAndTouch || c.Op == Increment || c.Op == Decrement
	return c.Outcome == outcome && (outcome != OK || !hasValue || c.Got == next), next
}

// apply returns the right outcome of the call, and the key's next value.
func (c Call) apply(value string) (outcome Outcome, next string) {
	switch {
	case c.Op == Set, c.Op == Add && value == missing:
		return OK, c.Value
	case c.Op == Remove, c.Op == RemovePrefix:
		return OK, missing
	case c.Op == Add, value == missing && (c.Op == Replace || c.Op == Append || c.Op == Prepend):
		return NotStored, value
	case value == missing:
		return NotFound, value
	case (c.Op == CompareAndSwap || c.Op == CompareAndDelete) && c.Seen != value:
		return Conflict, value
	}
	switch c.Op {
	case Replace, CompareAndSwap:
		return OK, c.Value
	case Append:
		return OK, value + c.Value
	case Prepend:
		return OK, c.Value + value
	case Increment, Decrement:
		return c.count(value)
	case Delete, CompareAndDelete:
		return OK, missing
	}
	return OK, value
}

func (c Call) count(value string) (outcome Outcome, next string) {
	number, err := strconv.ParseUint(value, 10, 64)
	switch {
	case err != nil:
		return NotNumber, value
	case c.Op == Increment:
		number += c.Delta
	default:
		number -= min(number, c.Delta)
	}
	return OK, strconv.FormatUint(number, 10)
}
