package origin_test

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/origin"
)

type keyErrors map[string]error

func (keyErrors) Error() string { return "some keys" }

// noRow is ErrNotFound without wrapping it.
type noRow struct{}

func (noRow) Error() string     { return "no row" }
func (noRow) Is(err error) bool { return errors.Is(err, origin.ErrNotFound) }

func TestLoadManyErrorCausesNoFalseMiss(t *testing.T) {
	notFound, failed := fmt.Errorf("row: %w", origin.ErrNotFound), keyErrors{"b": io.EOF}
	for _, c := range []struct {
		found string // of the keys a, b and c
		err   error
		want  string // for each key: a value, absent, an error, or unsure
	}{
		{"a", nil, "v--"},
		{"abc", io.EOF, "eee"},
		{"a", failed, "ve-"},
		{"abc", fmt.Errorf("query: %w", failed), "vev"},
		{"a", errors.Join(failed, keyErrors{"c": io.EOF}), "vee"},
		{"a", errors.Join(failed, io.EOF), "eee"},
		{"ab", keyErrors{"b": notFound}, "v--"},
		{"abc", keyErrors(nil), "vvv"},
		{"ab", notFound, "vv-"},
		{"ab", noRow{}, "vv-"},
		{"a", errors.Join(notFound, noRow{}), "v--"},
		{"a", notFound, "v??"},
		{"", notFound, "???"},
		{"ab", errors.Join(notFound, io.EOF), "vv?"},
	} {
		values, got := make(map[string]origin.Value), ""
		for _, key := range c.found {
			values[string(key)] = origin.Value{}
		}
		for _, r := range origin.Split[keyErrors]([]string{"a", "b", "c"}, values, c.err) {
			switch {
			case r.Unsure:
				got += "?"
			case errors.Is(r.Err, origin.ErrNotFound):
				got += "-"
			case r.Err != nil:
				got += "e"
			default:
				got += "v"
			}
		}
		if got != c.want {
			t.Errorf("values %q with %q: %s, want %s", c.found, c.err, got, c.want)
		}
	}
}
