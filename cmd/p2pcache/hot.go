package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/charmbracelet/x/ansi"
	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
)

const hotHelp = `Print the hot keys (the most requested ones) and the keys with the largest values, across all groups and members.

Get counts are estimates for the last ten minutes. Long keys are truncated, except with --json.

The keys of a group without an origin are often session tokens. They are masked, unless you may also run "p2pcache keys".

An object is listed under its own key, with its full size. Each download counts as one Get.`

func newHotCommand() *cobra.Command {
	cmd := newClientCommand("hot", "", "Print the hot keys and the largest values", printHot)
	cmd.SuggestFor = []string{"hotkeys", "bigkeys"}
	cmd.Long = hotHelp
	cmd.Example = "  p2pcache hot\n  p2pcache hot --json"
	return cmd
}

func printHot(ctx context.Context, s *session) error {
	var doc pages.Hot
	if err := s.page(ctx, pages.HotPath, url.Values{pages.Unmasked: {""}}, &doc); err != nil {
		return fmt.Errorf("hot: %w", err)
	}
	if s.json {
		return s.printJSON(doc)
	}
	requested := hotRows(doc.Requested, func(k pages.HotKey) string { return humanize.Comma(int64(k.Gets)) })
	if err := s.printTable("GETS\tGROUP\tKEY", requested); err != nil {
		return err
	}
	fmt.Fprintf(s.cmd.OutOrStdout(), "(in the last %v)\n\n", time.Duration(doc.Seconds)*time.Second)
	if err := s.printTable("SIZE\tGROUP\tKEY", hotRows(doc.Largest, func(k pages.HotKey) string { return sizeOf(uint64(k.Bytes)) })); err != nil {
		return err
	}
	if len(doc.Silent) > 0 {
		fmt.Fprintf(s.cmd.ErrOrStderr(), "p2pcache: hot: the lists are incomplete: no response from %s\n", sanitize.Line(strings.Join(doc.Silent, ", ")))
	}
	return nil
}

// Widths of the columns, so that a table fits 80 columns.
const (
	groupWidth = 20
	keyWidth   = 44
)

func hotRows(keys []pages.HotKey, number func(pages.HotKey) string) [][]string {
	rows := make([][]string, len(keys))
	for i, k := range keys {
		key := k.Key
		if k.KeyBase64 != nil {
			key = string(k.KeyBase64)
		}
		rows[i] = []string{number(k), ansi.Truncate(sanitize.Line(k.Group), groupWidth, "…"), ansi.Truncate(sanitize.Line(key), keyWidth, "…")}
	}
	return rows
}
