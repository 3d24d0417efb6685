package origin

import (
	"errors"
	"slices"
)

// One key never says anything about an origin, however often it fails. So health.go and outcomes.go
// count subjects instead of calls. A subject is what the origin takes for one key.

// subject returns the hash of a key's subject.
func (c *Config) subject(key string) uint64 {
	if c.Subject != nil {
		key = c.Subject(key)
	}
	return c.Space.Hash(key)
}

// addSubject appends the first subject of a failed call's keys that is not among known. It adds no
// more, because one key can fail a whole batch.
func (c *Config) addSubject(known []uint64, keys []string) []uint64 {
	for _, key := range keys {
		if s := c.subject(key); !slices.Contains(known, s) {
			return append(known, s)
		}
	}
	return known
}

// isExpected reports whether an error is one that a working origin causes too.
func (c *Config) isExpected(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return is(ErrOverloaded) || slices.ContainsFunc(c.Expected, is)
}

// blame returns the keys of a batch that have failed, and the first of their errors. Expected
// errors count only if there are no others.
func (c *Config) blame(keys []string, results []Result) (failed []string, first error) {
	for _, expected := range []bool{false, true} {
		for i, r := range results {
			if r.Err == nil || errors.Is(r.Err, ErrNotFound) || c.isExpected(r.Err) != expected {
				continue
			}
			if first == nil {
				first = r.Err
			}
			failed = append(failed, keys[i])
		}
		if first != nil {
			break
		}
	}
	return failed, first
}
