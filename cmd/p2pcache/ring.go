package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"text/tabwriter"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// ring asks the node for its ring. With a query, the answer includes the owners of a key.
func (s *session) ring(ctx context.Context, query url.Values) (ring pages.Ring, err error) {
	return ring, s.page(ctx, pages.RingPath, query, &ring)
}

// page reads a JSON page of the node into to.
func (s *session) page(ctx context.Context, path string, query url.Values, to any) error {
	page, err := s.pages.Get(ctx, s.server, path, query)
	if err != nil {
		return err
	}
	if page.Code == http.StatusNotFound && query.Has("group") {
		return fmt.Errorf("%w %q", node.ErrUnknownGroup, query.Get("group"))
	}
	if err := page.Err(); err != nil {
		return err
	}
	if err := json.Unmarshal(page.Body, to); err != nil {
		return fmt.Errorf("%s is not a p2pcache member: invalid response: %w", page.Host, err)
	}
	return nil
}

// checkGroup fails if the node does not have the group of a command, and lists those that it has.
// It returns nil if the node does not tell its groups, for example to a client without the secret.
func (s *session) checkGroup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	var stats pages.Stats
	if err := s.page(ctx, pages.StatsPath, nil, &stats); err != nil {
		return nil
	}
	var names []string
	for _, g := range stats.Groups {
		if g.Name == s.args[0] {
			return nil
		}
		names = append(names, sanitize.Line(g.Name))
	}
	if len(names) == 0 {
		return fmt.Errorf("%s: %w %q: the member has no groups", s.cmd.Name(), node.ErrUnknownGroup, s.args[0])
	}
	return fmt.Errorf("%s: %w %q; available groups: %s", s.cmd.Name(), node.ErrUnknownGroup, s.args[0], strings.Join(names, ", "))
}

// printTable prints a header and rows in columns.
func (s *session) printTable(header string, rows [][]string) error {
	return printTable(s.cmd.OutOrStdout(), header, rows)
}

// printExtraTable prints a table after a blank line, or nothing if it has no rows.
func (s *session) printExtraTable(header string, rows [][]string) error {
	if len(rows) == 0 {
		return nil
	}
	fmt.Fprintln(s.cmd.OutOrStdout())
	return s.printTable(header, rows)
}

func printTable(out io.Writer, header string, rows [][]string) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, header)
	for _, row := range rows {
		// Other members chose this text. It could break lines or control the terminal.
		for i, cell := range row {
			row[i] = sanitize.Line(cell)
		}
		fmt.Fprintln(w, strings.Join(row, "\t"))
	}
	return w.Flush()
}

// orDash returns "-" for an empty cell, so that every row has the same number of words.
func orDash(s string) string { return cmp.Or(s, "-") }
