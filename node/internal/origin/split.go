package origin

import (
	"errors"
	"maps"
	"slices"
	"time"
)

// Result is what a LoadMany has returned for one of its keys.
type Result struct {
	Value
	Err    error
	Unsure bool // the key is missing, but the Loader may have stopped before it
}

// IsAnswer reports whether a Result shows that the origin works.
func (r Result) IsAnswer() bool {
	return r.Err == nil || errors.Is(r.Err, ErrNotFound) || errors.Is(r.Err, ErrUnchanged) || errors.Is(r.Err, ErrTooLarge)
}

// Split returns the Result for each key of a call of LoadMany. K is the type of node.KeyErrors, and
// V that of node.Value.
//
// The values are used if err is nil, wraps only a K, or wraps ErrNotFound. Keys with neither a
// value nor an error are then absent. But a Loader may return at its first ErrNotFound. So if a
// batch's err wraps ErrNotFound, these keys are Unsure unless it does so once for each of them, and
// wraps no other error besides a K.
func Split[K ~map[string]error, V ~struct {
	Data []byte
	TTL  time.Duration
}](keys []string, values map[string]V, err error) []Result {
	var all causes
	collect[K](err, &all)
	results, missing := make([]Result, len(keys)), 0
	for i, key := range keys {
		v, found := values[key]
		r := &results[i]
		switch {
		case all.others > 0 && all.notFound == 0:
			r.Value, r.Err = Value(v), err
		case found || all.byKey[key] != nil:
			r.Value, r.Err = Value(v), all.byKey[key]
		default:
			r.Err, r.Unsure = ErrNotFound, true
			missing++
		}
	}
	if len(keys) == 1 || all.notFound == 0 || all.notFound >= missing && all.others == 0 {
		for i := range results {
			results[i].Unsure = false
		}
	}
	return results
}

// causes are the errors that the error of a LoadMany wraps.
type causes struct {
	byKey            map[string]error
	notFound, others int
}

// collect adds the causes of err to all.
func collect[K ~map[string]error](err error, all *causes) {
	if byKey, ok := any(err).(K); ok {
		if all.byKey == nil {
			all.byKey = make(map[string]error)
		}
		maps.Copy(all.byKey, byKey)
		return
	}
	inner := []error{errors.Unwrap(err)}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		inner = joined.Unwrap()
	}
	isNotFound := func(err error) bool { return errors.Is(err, ErrNotFound) }
	switch {
	case err == nil:
	case isNotFound(err) && !slices.ContainsFunc(inner, isNotFound):
		all.notFound++
	case len(inner) == 0 || inner[0] == nil:
		all.others++
	default:
		for _, cause := range inner {
			collect[K](cause, all)
		}
	}
}
