// Package mistake has the errors for what a user has typed or saved wrongly.
package mistake

import (
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

// Error is an error in the command line, the environment or the configuration file. Its text
// says where it is and what to write instead.
type Error struct{ err error }

func (e *Error) Error() string { return e.err.Error() }

func (e *Error) Unwrap() error { return e.err }

// Errorf returns an Error with a text. Like fmt.Errorf, it wraps the operand of %w.
func Errorf(format string, args ...any) error {
	return &Error{fmt.Errorf(format, args...)}
}

// Mark turns err, or each of the errors that are joined in it, into an Error. err may be nil.
func Mark(err error) error {
	joined, ok := err.(interface{ Unwrap() []error })
	switch {
	case err == nil:
		return nil
	case !ok:
		return &Error{err}
	}
	var marked []error
	for _, one := range joined.Unwrap() {
		marked = append(marked, Mark(one))
	}
	return errors.Join(marked...)
}

// Silent is an error whose cause was already printed. It only sets the exit code.
type Silent struct{ Err error }

func (e Silent) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e Silent) Unwrap() error { return e.Err }

// Texts returns the texts of err, or of all errors that are joined in it.
func Texts(err error) (texts []string) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range joined.Unwrap() {
			texts = append(texts, Texts(one)...)
		}
		return texts
	}
	if _, silent := errors.AsType[Silent](err); silent {
		return nil
	}
	if _, usage := errors.AsType[*Error](err); usage { // may quote an origin with a password
		return []string{sanitize.URLs(err.Error())}
	}
	if err != nil {
		texts = []string{err.Error()}
	}
	return texts
}
