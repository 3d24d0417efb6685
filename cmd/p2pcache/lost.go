package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/figure"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
)

// printLost prints a table of members that have disappeared, if there are any. It stands apart from
// the table of members, because people and scripts count the rows there.
func (s *session) printLost(lost []pages.LostMember) error {
	rows := make([][]string, len(lost))
	for i, m := range lost {
		rows[i] = []string{m.Name, m.Addr, m.Since.Local().Format(time.TimeOnly), figure.Age(m.Since), m.Reason}
	}
	return s.printExtraTable("LOST\tHTTP\tAT\tAGO\tREASON", rows)
}

const forgetHelp = `Declare that a lost member will not return, on all members. They no longer list it as lost. If it rejoins and fails again, it is
listed again.

Members without a majority also stop waiting for NAME. Once all missing members are forgotten, the survivors form a cluster again,
with gossip or with --peers. "p2pcache members" shows whom they wait for. Survivors that were half of the cluster keep their
entries without an origin. Fewer drop them, unless they run with --unclean-recovery.

WARNING: first make sure that NAME is stopped, or its host is off. The members take your word as evidence of its death. If it is only
cut off and still serves, there are two clusters: reads may be stale, a lock may be taken twice, and one side's writes are lost
when they meet again.

The exit code is 1 if no member lists NAME as lost or waits for it, or if another member that gossips does not respond.

After a full cluster shutdown, snapshots are restored only once all members are back with their snapshots. If NAME will not come
back, start all other members and then use --restore to let them restore without it. This can bring back values that were
invalidated, deleted or overwritten, because NAME may be the only member that recorded the change. With --restore, the exit code is
1 if no snapshot is waiting for NAME, or if a member does not respond.

This command needs the cluster secret, unless it runs on the machine of a member without a client token. The token is not
sufficient.`

func newForgetCommand() *cobra.Command {
	restore := false
	cmd := newClientCommand("forget", "NAME", "Declare a lost member dead, so that no member lists it or waits for it", func(ctx context.Context, s *session) error {
		if restore {
			return restoreWithout(ctx, s)
		}
		return forgetMember(ctx, s)
	})
	config.AddSwitch(cmd.Flags(), &restore, "restore", "also restore snapshots without this member; stale values may reappear")
	cmd.Long = forgetHelp
	cmd.Example = "  p2pcache members forget node3\n  p2pcache members forget --restore node3"
	return cmd
}

func forgetMember(ctx context.Context, s *session) error {
	doc, err := s.forget(ctx, pages.Forgetting{Name: s.args[0]})
	if err == nil && s.json {
		err = s.printJSON(doc)
	}
	printFailures(s, "members forget: request to a member failed", doc.NotTold)
	switch {
	case err != nil:
		return fmt.Errorf("members forget: %w", err)
	case len(doc.NotTold) > 0:
		return fmt.Errorf("members forget: the request failed on %s, which may still list %q as lost; run the command again", english.Plural(len(doc.NotTold), "member", ""), s.args[0])
	case doc.By == 0:
		return fmt.Errorf("members forget: no member lists %q as lost; run p2pcache members to see the lost members", s.args[0])
	}
	return nil
}

// restoreWithout is forgetMember with --restore. After a restart of all, no member lists the one
// that is missing as lost, so that is no error.
func restoreWithout(ctx context.Context, s *session) error {
	name := s.args[0]
	doc, err := s.forget(ctx, pages.Forgetting{Name: name, Restore: true})
	if err != nil {
		return fmt.Errorf("members forget --restore: %s: %w", sanitize.URL(s.server), err)
	}
	printFailures(s, "members forget --restore: request to a member failed", doc.NotTold)
	switch err := s.printRestoring(doc); {
	case err != nil:
		return err
	case len(doc.NotTold) > 0:
		return fmt.Errorf("members forget --restore: the request failed on %s, where restoring from disk may still wait for member %q", english.Plural(len(doc.NotTold), "member", ""), name)
	case len(doc.Restoring) > 0:
		return nil
	case doc.By > 0:
		return fmt.Errorf("members forget --restore: removed %q from the list of lost members, but no restore from disk was waiting for that member", name)
	}
	return fmt.Errorf("members forget --restore: no restore from disk is waiting for member %q; run p2pcache stats to see which members a restore waits for", name)
}

// printRestoring prints the result of --restore. With --json, the warning goes to standard error.
func (s *session) printRestoring(doc pages.Forgotten) error {
	text := fmt.Sprintf("restoring snapshots without %q on %s; invalidated or overwritten values may reappear",
		doc.Name, strings.Join(doc.Restoring, ", "))
	switch restoring := len(doc.Restoring) > 0; {
	case s.json && restoring:
		printWarnings(s.cmd, []string{text})
		return s.printJSON(doc)
	case s.json:
		return s.printJSON(doc)
	case restoring:
		_, err := fmt.Fprintln(s.cmd.OutOrStdout(), sanitize.Line(text))
		return err
	}
	return nil
}

func (s *session) forget(ctx context.Context, f pages.Forgetting) (doc pages.Forgotten, err error) {
	// With this page, the server proves that it knows the secret.
	if _, err := s.ring(ctx, nil); err != nil {
		return doc, err
	}
	secure, err := s.tls.Config()
	if err != nil {
		return doc, err
	}
	return pages.Forget(ctx, s.keys, secure, s.server, f)
}
