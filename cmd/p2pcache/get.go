package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

const getHelp = `Print the value of a key, loading it from the origin on a miss. A file or a pipe gets the exact bytes, with no trailing newline.
With several keys, a newline follows each value, and missing keys are reported on standard error. The exit code is 4 if a key does
not exist, and 1 if that is unknown because its replicas are unavailable.

On a terminal, a newline is added, and control characters and invalid UTF-8 are escaped as in redis-cli, such as \x1b and \xff. To
see the raw bytes, append "| cat".

With --json, a key or value that is not UTF-8 is base64-encoded in key_base64 or value_base64. ttl_seconds is 0 if the value does
not expire.

In a group with the option chunk, an object can have any size. Objects over 8MiB can be written only to a file or a pipe, without
--json, and --timeout applies to each chunk.`

func newGetCommand() *cobra.Command {
	cmd := newCommandWithSession("get", "GROUP KEY...", "Print the values of keys", get)
	cmd.SuggestFor = []string{"mget"}
	cmd.Long = getHelp
	cmd.Example = "  p2pcache get scores Tom\n  p2pcache get scores Tom --server 10.0.0.1:9999 --json"
	return cmd
}

func get(ctx context.Context, s *session) error {
	if len(s.args) > 2 {
		return getMany(ctx, s)
	}
	group, key := s.args[0], s.args[1]
	v, err := timedClient{s}.Get(ctx, group, key)
	switch {
	case objects.NeedsOpen(err):
		err = s.printObject(key, "")
	case err == nil:
		return s.printValue(key, v, "")
	}
	if err != nil {
		return fmt.Errorf("get %s %.80q: %w", group, key, err)
	}
	return nil
}

// printValue prints a value. end follows it if the output is neither JSON nor a terminal.
func (s *session) printValue(key string, v node.Value, end string) (err error) {
	switch out := s.cmd.OutOrStdout(); {
	case s.json:
		err = s.printJSON(answerOf(s.args[0], key, v))
	case terminal.IsTerminal(out):
		_, err = fmt.Fprintln(out, sanitize.Text(v.String()))
	default:
		_, err = fmt.Fprintf(out, "%s%s", v.Data, end)
	}
	return err
}

// printObject is printValue for a large object. It streams.
func (s *session) printObject(key, end string) error {
	out := s.cmd.OutOrStdout()
	if s.json || terminal.IsTerminal(out) {
		return errors.New("the object is too large for JSON or a terminal; redirect the output to a file or a pipe, without --json")
	}
	if err := s.copyObject(s.cmd.Context(), out, key); err != nil {
		return err
	}
	_, err := io.WriteString(out, end)
	return err
}

// maxOpens is how often an object is opened for one copy, while it keeps changing.
const maxOpens = 3

// copyObject copies an object of any size. The time limit of the command is that of each chunk. If
// the origin has replaced the object, it begins again, unless some of the old one is in the output.
func (s *session) copyObject(ctx context.Context, to io.Writer, key string) error {
	for opens := 1; ; opens++ {
		o, err := objects.OpenThrough(ctx, timedClient{s}, s.args[0], key)
		if err != nil {
			return err
		}
		n, err := o.WriteTo(to)
		if o.Close(); err == nil {
			return nil
		}
		if !errors.Is(err, objects.ErrChanged) || n > 0 && to != io.Discard || opens == maxOpens {
			return fmt.Errorf("download failed after %d of %d bytes: %w", n, o.Info().Size, err)
		}
	}
}

// timedClient gives each Get the time limit of the command.
type timedClient struct{ *session }

func (c timedClient) Get(ctx context.Context, group, key string) (v node.Value, err error) {
	err = c.withTimeout(ctx, func(ctx context.Context, s *session) error {
		v, err = s.client.Get(ctx, group, key)
		return err
	})
	return v, err
}

// getMany prints the values of several keys in their order. With --json, each is an object on a
// line.
func getMany(ctx context.Context, s *session) error {
	group, keys := s.args[0], s.args[1:]
	var values map[string]node.Value
	err := s.withTimeout(ctx, func(ctx context.Context, s *session) (err error) {
		values, err = s.client.GetMany(ctx, group, keys)
		return err
	})
	large, err := largeObjects(err)
	if err != nil && len(values)+len(large) == 0 {
		return fmt.Errorf("get %s: %w", group, err)
	}
	errs := []error{err}
	for _, key := range keys {
		var failed error
		switch v, found := values[key]; {
		case found:
			failed = s.printValue(key, v, "\n")
		case large[key]:
			failed = s.printObject(key, "\n")
		case err == nil:
			failed = node.ErrNotFound
		}
		if failed != nil {
			errs = append(errs, fmt.Errorf("get %s %.80q: %w", group, key, failed))
		}
	}
	return errors.Join(errs...)
}

// largeObjects returns the keys that a GetMany has left out because they are large objects, and the
// rest of its error.
func largeObjects(err error) (keys map[string]bool, rest error) {
	var joined interface{ Unwrap() []error }
	if !objects.NeedsOpen(err) || !errors.As(err, &joined) {
		return nil, err
	}
	keys = map[string]bool{}
	for _, err := range joined.Unwrap() {
		var named interface{ Key() string }
		if objects.NeedsOpen(err) && errors.As(err, &named) {
			keys[named.Key()] = true
		} else {
			rest = errors.Join(rest, err)
		}
	}
	return keys, rest
}

// answer is the JSON output of get.
type answer struct {
	keyJSON
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	TTLSeconds  float64 `json:"ttl_seconds"`
}

func answerOf(group, key string, v node.Value) answer {
	plain, encoded := textOf(v.Data)
	return answer{keyOf(group, key), plain, encoded, pages.Seconds(v.TTL)}
}
