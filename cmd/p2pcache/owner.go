package main

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
)

func newOwnerCommand() *cobra.Command {
	count := 1
	cmd := newClientCommand("owner", "GROUP KEY", "Show which member owns a key", func(ctx context.Context, s *session) error {
		return s.listOwners(ctx, count)
	})
	cmd.Long = "Show which member owns a key. With -n, also list the members that are next in line, in order."
	cmd.Example = "  p2pcache owner scores Tom\n  p2pcache owner scores Tom -n 3 --json"
	cmd.Flags().VarP(config.ParsedVar(&count, "1", "N", setting.ParseCount(math.MaxInt32)), "count", "n", "number of members to list, starting with the owner")
	return cmd
}

func (s *session) listOwners(ctx context.Context, count int) error {
	group, key := s.args[0], s.args[1]
	ring, err := s.ring(ctx, url.Values{"group": {group}, "key": {key}, "n": {strconv.Itoa(count)}})
	if err != nil {
		return fmt.Errorf("owner %s %.80q: %w", group, key, err)
	}
	if s.json {
		return s.printJSON(owned{keyOf(group, key), ring.Owners})
	}
	rows := make([][]string, len(ring.Owners))
	for i, m := range ring.Owners {
		rows[i] = []string{strconv.Itoa(i + 1), m.Name, m.HTTPAddr, orDash(m.Zone)}
	}
	return s.printTable("RANK\tNAME\tHTTP\tZONE", rows)
}

// owned is the JSON output of owner.
type owned struct {
	keyJSON
	Owners []pages.Member `json:"owners"`
}
