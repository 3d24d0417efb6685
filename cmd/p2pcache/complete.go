package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
)

// completionTimeout limits how long a shell waits for the names of groups.
const completionTimeout = 500 * time.Millisecond

// completeArguments completes the names of groups and lost members, for which it asks the node, and
// file names if usage has a FILE.
func completeArguments(usage string) cobra.CompletionFunc {
	words := strings.Fields(usage)
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		switch {
		case len(args) < len(words) && words[len(args)] == "FILE":
			return nil, cobra.ShellCompDirectiveDefault
		case len(args) == 0 && len(words) > 0 && words[0] == "GROUP":
			return groupNames(cmd), cobra.ShellCompDirectiveNoFileComp
		case len(args) == 0 && usage == "NAME":
			return lostNames(cmd), cobra.ShellCompDirectiveNoFileComp
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
}

// valuesOf lists the values of flags by the name of their argument.
var valuesOf = map[string]string{
	"FORMAT": config.LogConsole + " " + config.LogJSON, "LEVEL": setting.LogLevels, "PROFILE": "lan wan local", "SPEC": "demo none file: http:// https://", "bool": "true false",
	"ENCRYPTION": setting.EncryptionModes,
}

// completeValues makes a shell complete the values of all flags of a command and its subcommands.
// It completes the names of files for FILE alone.
func completeValues(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		completeValues(c)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		kind, _ := pflag.UnquoteUsage(f)
		if kind == "" || f.NoOptDefVal != "" {
			kind = f.Value.Type()
		}
		if kind == "FILE" {
			return
		}
		// This fails only if the flag is completed already.
		_ = cmd.RegisterFlagCompletionFunc(f.Name, func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
			if kind == "GROUP" {
				return groupNames(cmd), cobra.ShellCompDirectiveNoFileComp
			}
			return strings.Fields(valuesOf[kind]), cobra.ShellCompDirectiveNoFileComp
		})
	})
}

// groupNames returns the names of the node's groups, or nothing if the node does not answer.
func groupNames(cmd *cobra.Command) (names []string) {
	var stats pages.Stats
	readForCompletion(cmd, pages.StatsPath, &stats)
	for _, g := range stats.Groups {
		names = appendIfSafe(names, g.Name)
	}
	return names
}

// lostNames returns the names of the lost members, or nothing if the node does not answer.
func lostNames(cmd *cobra.Command) (names []string) {
	var ring pages.Ring
	readForCompletion(cmd, pages.RingPath, &ring)
	for _, m := range ring.Lost {
		names = appendIfSafe(names, m.Name)
	}
	return names
}

// appendIfSafe omits a name that needs sanitizing: the shell would show or complete another one.
func appendIfSafe(names []string, name string) []string {
	if sanitize.Line(name) != name {
		return names
	}
	return append(names, name)
}

// readForCompletion reads a page of the node into to. A shell has no use for errors.
func readForCompletion(cmd *cobra.Command, path string, to any) {
	c := defaultClientFlags()
	flags := c.flags()
	flags.VisitAll(func(f *pflag.Flag) {
		if given := cmd.Flags().Lookup(f.Name); given.Changed {
			_ = config.SetFlag(f, given.Value.String()) // it was accepted before
		}
	})
	if config.FillFromEnvironment(flags, map[string]string{}) != nil {
		return
	}
	_ = c.run(cmd, nil, func(ctx context.Context, s *session) error {
		ctx, cancel := context.WithTimeout(ctx, completionTimeout)
		defer cancel()
		return s.page(ctx, path, nil, to)
	})
}
