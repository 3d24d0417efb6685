package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/node"
)

const removeHelp = `Invalidate keys on all members, including replicas and near-cache copies. The next Get reloads the key from the origin. In a group
without an origin, this deletes the key. A key that is not cached counts as removed.

--prefix invalidates all keys that begin with PREFIX, which must not be empty. To invalidate a whole group, use "p2pcache purge".

--file reads the keys from FILE, or from standard input for "-", one per line. Each key is invalidated as soon as it is read, so
the input can be an endless stream. If a key fails, it is reported immediately, the command continues, and the exit code is 1.

` + listHelp

func newRemoveCommand() *cobra.Command {
	var list, prefix string
	var null bool
	cmd := newCommandWithSession("rm", "GROUP KEY...", "Invalidate or delete keys on all members", func(ctx context.Context, s *session) error {
		switch {
		case prefix != "":
			return s.withTimeout(ctx, func(ctx context.Context, s *session) error { return removePrefix(ctx, s, prefix) })
		case len(s.args) > 1:
			return remove(ctx, s)
		}
		return s.untilInterrupted(ctx, func(ctx context.Context, s *session) error { return removeList(ctx, s, list, null) })
	})
	cmd.Args = removeArguments
	cmd.Aliases = []string{"del", "delete"}
	cmd.SuggestFor = []string{"remove", "unlink"}
	cmd.Annotations = map[string]string{removes: "keys"}
	cmd.Long = removeHelp
	cmd.Example = "  p2pcache rm scores Tom Jack\n" +
		"  p2pcache rm pages --prefix shop/shoes/\n" +
		"  psql -Atc 'select id from users where banned' | p2pcache rm users --file -"
	cmd.Flags().StringVar(&list, "file", "", "read the keys from `FILE`, or from standard input for -")
	cmd.Flags().BoolVarP(&null, "null", "0", false, "keys in FILE end with a NUL byte instead of a newline")
	cmd.Flags().StringVar(&prefix, "prefix", "", "invalidate all keys that begin with `PREFIX`")
	return cmd
}

// removeArguments checks that the keys are given once: as arguments, with --file or with --prefix.
func removeArguments(cmd *cobra.Command, args []string) error {
	file, prefix := cmd.Flags().Changed("file"), cmd.Flags().Changed("prefix")
	switch {
	case !file && !prefix:
		return arguments("GROUP KEY...")(cmd, args)
	case len(args) > 1 || file && prefix:
		return mistake.Errorf("rm: only one of KEY, --file and --prefix can be used")
	case prefix && cmd.Flag("prefix").Value.String() == "":
		return mistake.Errorf("rm: --prefix must not be empty; to invalidate all keys, use p2pcache purge")
	}
	return arguments("GROUP")(cmd, args)
}

func removePrefix(ctx context.Context, s *session, prefix string) error {
	group := s.args[0]
	if err := s.client.RemovePrefix(ctx, group, prefix); err != nil {
		return fmt.Errorf("rm %s --prefix %.80q: %w", group, prefix, err)
	}
	if s.json {
		return s.printJSON(map[string]string{"group": group, "removed_prefix": prefix})
	}
	return nil
}

// remove removes all keys, even if some of them fail.
func remove(ctx context.Context, s *session) error {
	group := s.args[0]
	done, err := s.writeEach(ctx, s.args[1:], func(ctx context.Context, key string) error {
		if err := s.remove(ctx, key); err != nil {
			return removeError(group, key, err)
		}
		return nil
	})
	if s.json {
		err = errors.Join(err, s.printJSON(removed{Group: group, Removed: int64(len(done))}))
	}
	return err
}

func (s *session) remove(ctx context.Context, key string) error {
	err := s.client.Remove(ctx, s.args[0], key)
	if errors.Is(err, node.ErrNotFound) {
		return nil
	}
	return err
}

func removeError(group, key string, err error) error {
	return fmt.Errorf("rm %s %.80q: %w", group, key, err)
}

// removed is the JSON output of rm.
type removed struct {
	Group   string `json:"group"`
	Removed int64  `json:"removed"`          // number of keys that are no longer on any node
	Failed  int64  `json:"failed,omitempty"` // number of keys of a list that may still be there
}

func newPurgeCommand() *cobra.Command {
	cmd := newClientCommand("purge", "GROUP", "Invalidate or delete all keys of a group", purge)
	cmd.SuggestFor = []string{"flushall", "flushdb", "flush", "clear"}
	cmd.Annotations = map[string]string{removes: "all keys"}
	cmd.Long = "Invalidate all keys of a group on all members. In a group without an origin, this deletes them."
	cmd.Example = "  p2pcache purge scores"
	return cmd
}

func purge(ctx context.Context, s *session) error {
	group := s.args[0]
	if err := s.client.Purge(ctx, group); err != nil {
		return fmt.Errorf("purge %s: %w", group, err)
	}
	if s.json {
		return s.printJSON(map[string]string{"purged": group})
	}
	return nil
}
