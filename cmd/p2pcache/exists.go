package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

const existsHelp = `Check whether keys are cached anywhere in the cluster, without loading them from the origin. An expired value does not count.

For one key, print yes or no. For several, print one line per key. The exit code is 4 if any key is not cached.`

const ttlHelp = `Print the remaining TTL of cached keys, without loading them from the origin.

For one key, print its TTL, or "forever" if it does not expire. For several, print one line per key. The exit code is 4 if any key
is not cached.`

func newExistsCommand() *cobra.Command {
	cmd := newCommandWithSession("exists", "GROUP KEY...", "Check whether keys are cached", func(ctx context.Context, s *session) error {
		return s.printHeld(ctx, func(h *pages.HeldBy) string { return map[bool]string{true: "yes", false: "no"}[h != nil] })
	})
	cmd.Long = existsHelp
	cmd.Example = "  p2pcache exists scores Tom && echo cached\n  p2pcache exists scores Tom Jack --json"
	return cmd
}

func newTTLCommand() *cobra.Command {
	cmd := newCommandWithSession("ttl", "GROUP KEY...", "Print the remaining TTL of keys", func(ctx context.Context, s *session) error {
		return s.printHeld(ctx, remainingLife)
	})
	cmd.Long = ttlHelp
	cmd.Example = "  p2pcache ttl sessions alice\n  p2pcache ttl sessions alice bob --json"
	return cmd
}

// remainingLife returns the life of what is held as text.
func remainingLife(h *pages.HeldBy) string {
	switch {
	case h == nil:
		return "not cached"
	case h.TTLSeconds == 0:
		return "forever"
	}
	const mostSeconds = float64(math.MaxInt64 / time.Second) // rounding may have made it more
	life := time.Duration(min(h.TTLSeconds, mostSeconds) * float64(time.Second))
	if life < time.Second {
		return life.String()
	}
	return life.Truncate(time.Second).String()
}

// heldKey is the JSON output of exists and ttl for one key.
type heldKey struct {
	keyJSON
	Exists     bool     `json:"exists"`
	TTLSeconds *float64 `json:"ttl_seconds,omitempty"` // 0 means that it does not expire
}

// printHeld prints what the cluster holds of each key, as describe says it. It returns an error
// that names the keys that are not held. Each key has the time limit of --timeout.
func (s *session) printHeld(ctx context.Context, describe func(*pages.HeldBy) string) error {
	var absent []error
	for _, key := range s.args[1:] {
		var held *pages.HeldBy
		err := s.withTimeout(ctx, func(ctx context.Context, s *session) (err error) {
			if held, err = s.held(ctx, key); err != nil {
				return fmt.Errorf("%s %s %.80q: %w", s.cmd.Name(), s.args[0], key, err)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if held == nil {
			absent = append(absent, mistake.Silent{Err: node.ErrNotFound})
		}
		if err := s.printHeldKey(key, held, describe); err != nil {
			return err
		}
	}
	return errors.Join(absent...)
}

func (s *session) printHeldKey(key string, held *pages.HeldBy, describe func(*pages.HeldBy) string) error {
	if s.json {
		doc := heldKey{keyJSON: keyOf(s.args[0], key), Exists: held != nil}
		if held != nil {
			doc.TTLSeconds = &held.TTLSeconds
		}
		return s.printJSON(doc)
	}
	text := describe(held)
	if len(s.args) > 2 {
		text = fmt.Sprintf("%q  %s", key, text)
	}
	_, err := fmt.Fprintln(s.cmd.OutOrStdout(), text)
	return err
}

// held returns what the cluster holds of a key, or nil if it holds nothing. Among several members,
// the owner's copy counts, because the others live no longer.
func (s *session) held(ctx context.Context, key string) (*pages.HeldBy, error) {
	var doc pages.Key
	if err := s.page(ctx, pages.KeyPath, url.Values{"group": {s.args[0]}, "key": {key}}, &doc); err != nil {
		return nil, err
	}
	var found *pages.HeldBy
	for i, h := range doc.Held {
		if h.Absent || h.From == node.SourceStale {
			continue
		}
		if found == nil || h.From == node.SourceLocal {
			found = &doc.Held[i]
		}
	}
	if found == nil && len(doc.Withheld) > 0 {
		return nil, fmt.Errorf("cannot tell whether the key is cached: %s may have it, but cannot serve it yet; retry later", strings.Join(doc.Withheld, ", "))
	}
	if found == nil && len(doc.Silent) > 0 {
		return nil, fmt.Errorf("cannot tell whether the key is cached: no response from %s", strings.Join(doc.Silent, ", "))
	}
	return found, nil
}
