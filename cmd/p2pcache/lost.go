package main

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/figure"
	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/internal/pages"
)

// printLost prints a table of members that have disappeared, if there are any. It stands apart from
// the table of members, because people and scripts count the rows there.
func (s *session) printLost(lost []pages.LostMember) error {
	if len(lost) == 0 {
		return nil
	}
	rows := make([][]string, len(lost))
	for i, m := range lost {
		rows[i] = []string{m.Name, m.Addr, m.Since.Local().Format(time.TimeOnly), figure.Age(m.Since), m.Reason}
	}
	fmt.Fprintln(s.cmd.OutOrStdout())
	return s.printTable("LOST\tHTTP\tAT\tAGO\tREASON", rows)
}

const forgetHelp = `Take a member that was replaced off the list of lost ones, on all members. If it comes back and fails again, it is listed again.

The exit code is 1 if no member lists it, or if a member does not answer.

The command needs the secret, or must run on the node's machine. The client token is not enough.`

func newForgetCommand() *cobra.Command {
	cmd := newClientCommand("forget", "NAME", "Take a member off the list of lost ones", forgetMember)
	cmd.Long = forgetHelp
	cmd.Example = "  p2pcache members forget node3"
	return cmd
}

func forgetMember(ctx context.Context, s *session) error {
	doc, err := s.forget(ctx, s.args[0])
	if err == nil && s.json {
		err = s.printJSON(doc)
	}
	printFailures(s, "members forget: failed at a member", doc.NotTold)
	switch {
	case err != nil:
		return fmt.Errorf("members forget: %w", err)
	case len(doc.NotTold) > 0:
		return fmt.Errorf("members forget: %s may still list %q", english.Plural(len(doc.NotTold), "member", ""), s.args[0])
	case doc.By == 0:
		return fmt.Errorf("members forget: no member lists %q as lost: see p2pcache members", s.args[0])
	}
	return nil
}

func (s *session) forget(ctx context.Context, name string) (doc pages.Forgotten, err error) {
	// With this page, the server proves that it knows the secret.
	if _, err := s.ring(ctx, nil); err != nil {
		return doc, err
	}
	keys, err := access.NewKeys(s.secrets.All...)
	if err != nil {
		return doc, err
	}
	config, err := s.tls.Config()
	if err != nil {
		return doc, err
	}
	return pages.Forget(ctx, keys, config, s.server, name)
}
