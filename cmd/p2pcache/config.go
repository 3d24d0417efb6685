package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
)

const configExample = `  name: node1
  listen: 10.0.0.1:9999
  gossip: 10.0.0.1:7946
  join: [10.0.0.2:7946, 10.0.0.3:7946]
  secret-file: /etc/p2pcache/secret
  groups:
    pages:
      size: 1GiB
      ttl: 5m
      stale-for: 1h
      origin:
        url: https://backend.example/{group}/{key}
        headers: {Authorization: 'Bearer ${BACKEND_TOKEN}'}
        timeout: 2s
        retries: 2
        retry-budget: 10%
        revalidate: 64MiB
    thumbnails: {size: 512MiB, origin: 'file:/srv/thumbnails'}
    sessions: {size: 256MiB, replicas: 2, origin: none}`

const configHelp = `Validate the YAML file that "p2pcache serve --config" reads, or show or reload the settings of a running member. The file's keys
are the flag names of serve. Groups and origins can also be written as mappings:

` + configExample + `

In any value, ${NAME} expands to an environment variable. An unset variable is an error. Write ${$}{ for a literal ${.`

func newConfigCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "config",
		Short:   "Validate a configuration file, or show or reload a member's settings",
		Long:    configHelp,
		Example: "  p2pcache config check /etc/p2pcache.yaml",
		Args:    cobra.ArbitraryArgs,
		RunE:    withoutCommand,
	}
	cmd.Flags().SetInterspersed(false) // the flags after an unknown command are not parsed
	cmd.AddCommand(newConfigCheckCommand(), newConfigShowCommand(), newConfigReloadCommand())
	return cmd
}

const configCheckHelp = `Validate a configuration file, together with the flags and environment variables that serve would get, and report all errors.
No member is started. An expired certificate is an error. One that expires soon or is not yet valid causes a warning.

If the configuration is valid, print the effective settings and the source of each. Passwords are redacted.`

func newConfigCheckCommand() *cobra.Command {
	s := config.Default()
	s.OtherMachine = true
	flags := s.Flags()
	asJSON := false
	cmd := &cobra.Command{
		Use:     "check FILE",
		Short:   "Validate a configuration file",
		Long:    configCheckHelp,
		Example: "  p2pcache config check /etc/p2pcache.yaml\n  P2PCACHE_SECRET_FILE=/run/secret p2pcache config check node.yaml --json",
		Args:    arguments("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			// This flag accepts any text, and it has priority over P2PCACHE_CONFIG.
			_ = config.SetFlag(flags.Lookup(config.FileFlag), args[0])
			printWarnings(cmd, config.Misspelt(false))
			err := s.Fill(flags)
			printWarnings(cmd, s.Warnings)
			p, planErr := s.Plan(zerolog.Nop())
			warnings, expired := p.CheckCertificates(time.Now())
			printWarnings(cmd, warnings)
			if err == nil { // otherwise the plan's errors may only follow from err
				err = errors.Join(planErr, expired)
			}
			if asJSON {
				return printCheck(cmd.OutOrStdout(), p, err)
			}
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "%s is valid: %s\n\n", args[0], sanitize.Line(describe(p)))
			return printTable(cmd.OutOrStdout(), settingsHeader, settingRows(p.Effective()))
		},
	}
	cmd.Flags().AddFlagSet(flags)
	cmd.Flags().Lookup(config.FileFlag).Hidden = true // it is given as an argument
	config.AddSwitch(cmd.Flags(), &asJSON, "json", "print JSON")
	return cmd
}

// describe returns a summary of a plan.
func describe(p config.Plan) string {
	if len(p.Groups) == 0 {
		return "no groups are defined, so a member would cache nothing"
	}
	groups := make([]string, len(p.Groups))
	for i, g := range p.Groups {
		groups[i] = fmt.Sprintf("group %s (origin %s)", g.Name, g.From.Shown())
	}
	return strings.Join(groups, ", ")
}

// checkedFile is the JSON output of config check.
type checkedFile struct {
	Good     bool            `json:"good"`
	Groups   []string        `json:"groups,omitempty"`
	Problems []string        `json:"problems,omitempty"`
	Settings []pages.Setting `json:"settings,omitempty"`
}

func printCheck(out io.Writer, p config.Plan, err error) error {
	doc := checkedFile{Good: err == nil, Problems: mistake.Texts(err)}
	if err == nil {
		for _, g := range p.Groups {
			doc.Groups = append(doc.Groups, g.Name)
		}
		doc.Settings = p.Effective()
	}
	if printErr := newJSONEncoder(out).Encode(doc); printErr != nil {
		return printErr
	}
	return err
}

func newConfigShowCommand() *cobra.Command {
	cmd := newClientCommand("show", "", "Print a running member's effective settings", func(ctx context.Context, s *session) error {
		var all []pages.Setting
		if err := s.page(ctx, pages.SettingsPath, nil, &all); err != nil {
			return fmt.Errorf("failed to get the member's settings: %w", err)
		}
		if s.json {
			return s.printJSON(all)
		}
		return s.printTable(settingsHeader, settingRows(all))
	})
	cmd.Long = "Print the effective settings of a running member, and the source of each. Passwords are redacted."
	cmd.Example = "  p2pcache config show\n  p2pcache config show --server 10.0.0.1:9999 --json"
	return cmd
}

const settingsHeader = "SETTING\tFROM\tVALUE"

// settingRows returns the rows of a table. The value is last, because it may be long.
func settingRows(all []pages.Setting) [][]string {
	rows := make([][]string, len(all))
	for i, s := range all {
		rows[i] = []string{s.Name, filepath.Base(s.Source), orDash(s.Value)}
	}
	return rows
}
