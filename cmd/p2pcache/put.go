package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

const putHelp = `Store a value under a key. The value is VALUE, standard input if VALUE is "-", or the content of the file given by --file.

Put "--" before a VALUE that begins with a minus sign. Without --ttl, the value gets the group's default TTL.`

func newPutCommand() *cobra.Command {
	var file string
	var ttl time.Duration
	cmd := newCommandWithSession("put", "GROUP KEY [VALUE | -]", "Store a value", func(ctx context.Context, s *session) error {
		data, err := s.value(file) // reading the value may take longer than --timeout
		if err != nil {
			return err
		}
		return s.withTimeout(ctx, func(ctx context.Context, s *session) error { return s.put(ctx, node.Value{Data: data, TTL: ttl}) })
	})
	cmd.Aliases = []string{"set"}
	cmd.Args = putArguments(&file)
	cmd.Long = putHelp
	cmd.Example = "  p2pcache put sessions alice '{\"admin\":true}' --ttl 10m\n" +
		"  curl -s http://example.com | p2pcache put pages home -\n" +
		"  p2pcache put pages logo --file logo.png"
	cmd.Flags().StringVar(&file, "file", "", "read the value from `FILE`")
	cmd.Flags().Var(config.ParsedVar(&ttl, "", "DURATION", setting.ParsePositiveDuration), "ttl", "time to live (default: the group's ttl)")
	return cmd
}

// putArguments returns a check that the value is given once, as an argument or with --file.
func putArguments(file *string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		byFile := cmd.Flags().Changed("file")
		switch {
		case byFile && len(args) == 3:
			return mistake.Errorf("put: VALUE and --file %s cannot be used together", *file)
		case byFile && len(args) != 2, !byFile && (len(args) < 2 || len(args) > 3):
			return argumentCountError(cmd, "GROUP KEY VALUE, or GROUP KEY with --file", args)
		case !byFile && len(args) == 2:
			return mistake.Errorf("put: missing value; pass VALUE, - for standard input, or --file FILE")
		}
		return checkGroupName(args[0])
	}
}

// value returns the value to store.
func (s *session) value(file string) ([]byte, error) {
	if len(s.args) == 2 {
		return s.readInput(file)
	}
	if s.args[2] == "-" {
		return s.readInput("-")
	}
	return []byte(s.args[2]), nil
}

func (s *session) put(ctx context.Context, v node.Value) error {
	group, key := s.args[0], s.args[1]
	if err := s.client.Set(ctx, group, key, v); err != nil {
		return fmt.Errorf("put %s %.80q: %w", group, key, err)
	}
	if !s.json {
		return nil
	}
	return s.printJSON(stored{keyOf(group, key), len(v.Data), pages.Seconds(v.TTL)})
}

// stored is the JSON output of put.
type stored struct {
	keyJSON
	Bytes      int     `json:"bytes"`
	TTLSeconds float64 `json:"ttl_seconds"` // 0 means the TTL of the group
}
