package cause_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/cause"
)

func sent(err error) error { return cause.Decode(err.Error(), cause.Encode(err, nil), nil) }

// multiError is like the Error of hashicorp/go-multierror.
type multiError []error

func (multiError) Error() string            { return "several" }
func (m multiError) WrappedErrors() []error { return m }

func TestCausesKeepTheirBytes(t *testing.T) {
	if got, want := cause.Encode(io.EOF, []error{io.EOF}), "b7597926.76d7579ae73f79f6"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestASentinelIsFoundInChainsOfAnySize(t *testing.T) {
	deep, forwarded := io.EOF, io.EOF
	var batch, nestedBatch []error
	for i := range 100 {
		deep = fmt.Errorf("%d: %w", i, deep)
		forwarded = fmt.Errorf("%d: %w", i, sent(forwarded))
		batch = append(batch, fmt.Errorf("%d: %w", i, io.ErrClosedPipe))
		nestedBatch = append(nestedBatch, sent(batch[i]))
	}
	for i, err := range []error{
		deep, forwarded, multiError{deep}, errors.Join(append(batch, deep)...), errors.Join(append(nestedBatch, deep)...),
	} {
		if got := sent(err); !errors.Is(got, io.EOF) || errors.Is(got, io.ErrUnexpectedEOF) || errors.Is(got, new(fs.PathError)) {
			t.Errorf("error %d has the wrong causes", i)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(cause.Encode(errors.New(context.Canceled.Error()), nil))
	f.Fuzz(func(t *testing.T, causes string) {
		if err := sent(cause.Decode("text", causes, []error{io.EOF})); errors.Is(err, context.Canceled) {
			t.Error("it matches an error of package context")
		}
	})
}
