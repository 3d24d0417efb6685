package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

const expireHelp = `Set a new TTL, such as 30s, 10m or 1d, on cached keys. Their values do not change.

Nothing is loaded from the origin. Keys that are not cached are reported, and the exit code is then 4.`

const expireUsage = "GROUP KEY... TTL"

func newExpireCommand() *cobra.Command {
	cmd := newCommandWithSession("expire", expireUsage, "Set the TTL of cached keys", expire)
	cmd.SuggestFor = []string{"touch"}
	cmd.Args = expireArguments
	cmd.Long = expireHelp
	cmd.Example = "  p2pcache expire sessions alice 10m\n  p2pcache expire sessions alice bob 1d"
	return cmd
}

func expireArguments(cmd *cobra.Command, args []string) error {
	if len(args) < len(strings.Fields(expireUsage)) {
		return argumentCountError(cmd, expireUsage, args)
	}
	if _, err := setting.ParsePositiveDuration(args[len(args)-1]); err != nil {
		return mistake.Errorf("invalid TTL %q: %w", args[len(args)-1], err)
	}
	return checkGroupName(args[0])
}

// expire changes the life of all keys, even if that fails for some.
func expire(ctx context.Context, s *session) error {
	group, keys := s.args[0], s.args[1:len(s.args)-1]
	ttl, err := setting.ParsePositiveDuration(s.args[len(s.args)-1])
	if err != nil {
		return err
	}
	done, err := s.writeEach(ctx, keys, func(ctx context.Context, key string) error {
		if _, err := s.client.Update(ctx, group, key, node.Update{Op: node.Touch, TTL: ttl}); err != nil {
			return fmt.Errorf("expire %s %.80q: %w", group, key, err)
		}
		return nil
	})
	if !s.json {
		return err
	}
	for _, key := range done {
		if failed := s.printJSON(expiring{keyOf(group, key), pages.Seconds(ttl)}); failed != nil {
			return errors.Join(err, failed)
		}
	}
	return err
}

// expiring is the JSON output of expire for one key.
type expiring struct {
	keyJSON
	TTLSeconds float64 `json:"ttl_seconds"`
}
