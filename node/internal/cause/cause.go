// Package cause lets errors.Is find a Loader's errors on the members that have not run it.
//
// An error is sent as its text and its causes. These are hashes, in hexadecimal:
//
//	causes = listed... [ "." chained... ]
//
// A listed hash stands for an error of node.GroupConfig.Errors, and is the low 32 bits of the XXH64
// of its text. A chained hash stands for any error in the chain. It is the first 64 bits of the
// SHA-256 of its type and its text, so that no key in a text can be chosen to make it match another
// error.
package cause

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

const (
	listedBytes  = 8
	chainedBytes = 16
	separator    = "."

	maxChained = 32

	// maxVisited bounds the work for the joined errors of a large batch.
	maxVisited = 1024
)

// Sentinel returns an exported error of p2pcache. It has a type of its own, so it never matches a
// program's error with the same text, such as "not found".
func Sentinel(text string) error { return &sentinel{text: text} }

// Outcome is Sentinel for an error that says how a Get has ended. The outcomes of a Loader's own
// calls must not pass for that, so one is sent only if it is listed, or as the code of a reply.
func Outcome(text string) error { return &sentinel{text: text, isOutcome: true} }

// The name of this type is part of the hashes.
type sentinel struct {
	text      string
	isOutcome bool
}

func (s *sentinel) Error() string { return s.text }

//nolint:errorlint // err is one link of a chain
func isOutcome(err error) bool {
	if ours, ok := err.(*sentinel); ok {
		return ours.isOutcome
	}
	return err == context.Canceled || err == context.DeadlineExceeded
}

// byMethod are standard errors that are in no chain, because a method Is matches them.
var byMethod = []error{fs.ErrNotExist, fs.ErrExist, fs.ErrPermission, errors.ErrUnsupported}

// Encode returns the causes of an error.
func Encode(err error, listed []error) (causes string) {
	for _, target := range listed {
		if errors.Is(err, target) {
			causes += listedHash(target)
		}
	}
	var c chain
	for _, target := range byMethod {
		if errors.Is(err, target) {
			c.add(0, chainedHash(target))
		}
	}
	c.walk(err)
	return causes + separator + strings.Join(c.innermost(), "")
}

// Decode returns an error with a text, which matches its causes and wraps some more errors.
func Decode(text, causes string, listed []error, more ...error) error {
	e := &remote{text: text, wrapped: slices.Clone(more)}
	ofList, ofChain, _ := strings.Cut(causes, separator)
	for _, hash := range split(ofList, listedBytes) {
		if i := slices.IndexFunc(listed, func(err error) bool { return listedHash(err) == hash }); i >= 0 {
			e.wrapped = append(e.wrapped, listed[i])
		}
	}
	e.chained = split(ofChain, chainedBytes)
	return e
}

// WithText returns an error that wraps err, and has another text.
func WithText(text string, err error) error { return &remote{text: text, wrapped: []error{err}} }

func split(hashes string, each int) (all []string) {
	for ; len(hashes) >= each; hashes = hashes[each:] {
		all = append(all, hashes[:each])
	}
	return all
}

// listedHash uses the text, because an error's index may differ between releases of a program.
func listedHash(err error) string {
	return fmt.Sprintf("%0*x", listedBytes, uint32(xxhash.Sum64String(err.Error())))
}

// chainedHash uses package fmt, which survives an Error method that panics for a zero value.
func chainedHash(err error) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%T %v", err, err))
	return hex.EncodeToString(sum[:chainedBytes/2])
}

// remote is an error as another member has sent it.
type remote struct {
	text    string
	wrapped []error
	chained []string
}

func (e *remote) Error() string   { return e.text }
func (e *remote) Unwrap() []error { return e.wrapped }

func (e *remote) Is(target error) bool {
	return len(e.chained) > 0 && !isOutcome(target) && slices.Contains(e.chained, chainedHash(target))
}

// chain collects the hashes of an error and of all that it wraps.
type chain struct {
	byHeight [][]string // an error that wraps no other has the height 0
	visited  int
}

func (c *chain) add(height int, hashes ...string) {
	for len(c.byHeight) <= height {
		c.byHeight = append(c.byHeight, nil)
	}
	c.byHeight[height] = append(c.byHeight[height], hashes...)
}

func (c *chain) walk(err error) (height int) {
	c.visited++
	for _, inner := range unwrap(err) {
		if inner != nil && c.visited < maxVisited {
			height = max(height, 1+c.walk(inner))
		}
	}
	if nested, ok := err.(*remote); ok { //nolint:errorlint // one link of a chain
		for i, hash := range nested.chained {
			c.add(i, hash)
		}
		return max(height, len(nested.chained))
	}
	if !isOutcome(err) {
		c.add(height, chainedHash(err))
	}
	return height
}

func unwrap(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	if list, ok := err.(interface{ WrappedErrors() []error }); ok { // of hashicorp/go-multierror
		return list.WrappedErrors()
	}
	return []error{errors.Unwrap(err)}
}

// innermost returns the hashes that are most likely to be those of sentinels.
func (c *chain) innermost() (hashes []string) {
	for _, hash := range slices.Concat(c.byHeight...) {
		if len(hashes) < maxChained && !slices.Contains(hashes, hash) {
			hashes = append(hashes, hash)
		}
	}
	return hashes
}
