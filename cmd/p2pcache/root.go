package main

import (
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
)

const rootHelp = `p2pcache is a peer-to-peer read-through cache. Consistent hashing assigns each key to one member of the cluster, its owner, which
loads the key from the origin once for all concurrent requests (singleflight).

Exit codes: 0 success, 1 failure, 2 usage error, 4 key or group not found.`

// newRootCommand returns the command that runs the command line args. reloads is for serve.
func newRootCommand(args []string, reloads <-chan os.Signal) *cobra.Command {
	root := &cobra.Command{
		Use:           "p2pcache",
		Short:         "A peer-to-peer read-through cache",
		Long:          rootHelp,
		Example:       "  p2pcache serve --listen 127.0.0.1:9999\n  p2pcache get scores Tom",
		Version:       thisBuild().String(), // --version prints the same as the version command
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cobra.ArbitraryArgs, // accepted here, so that RunE can explain what is wrong
		RunE:          withoutCommand,
	}
	root.SetArgs(args)
	root.SetVersionTemplate("{{.Version}}\n")
	root.Flags().SetInterspersed(false) // the flags after an unknown command are not parsed
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if _, rest, _ := root.Find(args); cmd.HasSubCommands() {
			if words := skipFlags(cmd, rest); len(words) > 0 && !hasCommand(cmd, words[0]) {
				return withoutCommand(cmd, words)
			}
		}
		return flagError(cmd, err)
	})
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) {
		if !cmd.DisableFlagParsing && !readsMemberSettings(cmd) {
			warnOfRepeatedFlags(cmd, args)
		}
	}
	root.SetGlobalNormalizationFunc(config.NormalizeFlag)
	root.SetHelpCommand(newHelpCommand())
	root.AddCommand(
		newServeCommand(args, reloads),
		newGetCommand(), newExistsCommand(), newTTLCommand(), newExpireCommand(), newPutCommand(), newRemoveCommand(), newPurgeCommand(),
		newMembersCommand(), newGroupsCommand(), newKeysCommand(), newOwnerCommand(), newStatsCommand(), newHotCommand(), newTopCommand(),
		newBenchCommand(), newWarmCommand(),
		newConfigCommand(),
		newVersionCommand(),
	)
	root.AddCommand(newHelpTopics()...)
	completeValues(root)
	return root
}

// skipFlags returns args without the flags at the beginning. A flag takes the next word as its
// value, unless that is a flag too, or cmd or a command below it knows the flag as a switch.
func skipFlags(cmd *cobra.Command, args []string) []string {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		if len(args) > 1 && !strings.HasPrefix(args[1], "-") && !strings.Contains(args[0], "=") && !isSwitch(cmd, args[0]) {
			args = args[1:]
		}
		args = args[1:]
	}
	return args
}

func hasCommand(cmd *cobra.Command, name string) bool {
	return slices.ContainsFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == name || c.HasAlias(name) })
}

func isSwitch(cmd *cobra.Command, flag string) bool {
	if f := cmd.Flags().Lookup(strings.TrimPrefix(flag, "--")); f != nil {
		return f.NoOptDefVal != ""
	}
	return slices.ContainsFunc(cmd.Commands(), func(c *cobra.Command) bool { return isSwitch(c, flag) })
}

// flagError returns a usage error for err, and suggests a similar flag for an unknown one. It omits
// the value of an unknown flag, which may hold a password: -origin=URL lacks a minus.
func flagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		text, _, _ := strings.Cut(err.Error(), "=")
		err = errors.New(text)
		if near := config.Nearest(unknown.GetSpecifiedName(), config.FlagNames(cmd.Flags())); near != "" {
			err = fmt.Errorf("%s: did you mean --%s?", text, near)
		}
	}
	return mistake.Errorf("%w", err)
}

// newHelpCommand returns "help". Unlike cobra's own, it suggests a similar command if the given one
// does not exist.
func newHelpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]",
		Short: "Show help for a command or topic",
		Args:  cobra.ArbitraryArgs,
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			for _, c := range cmd.Root().Commands() {
				names = append(names, c.Name()+"\t"+c.Short)
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			if err == nil && len(rest) > 0 && about.HasSubCommands() {
				return withoutCommand(about, rest)
			}
			if err != nil || len(rest) > 0 {
				return withoutCommand(cmd.Root(), args)
			}
			about.InitDefaultHelpFlag()
			return about.Help()
		},
	}
}

// withoutCommand explains that no command was given, or that it does not exist.
func withoutCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		fmt.Fprint(cmd.ErrOrStderr(), cmd.UsageString(), "\n")
		return mistake.Errorf("no command given")
	}
	if near := similarCommands(cmd, args[0]); len(near) > 0 {
		return mistake.Errorf("unknown command %q: did you mean %s?", args[0], strings.Join(near, " or "))
	}
	return mistake.Errorf("unknown command %q", args[0])
}

// similarCommands returns the names of commands that may be meant: the one that other programs call
// so, or else those with a similar name. Commands that remove something are never suggested for a
// misspelt name.
func similarCommands(cmd *cobra.Command, name string) (similar []string) {
	for _, c := range cmd.Commands() {
		if slices.Contains(c.SuggestFor, strings.ToLower(name)) {
			return []string{c.Name()}
		}
	}
	cmd.SuggestionsMinimumDistance = 2
	for _, near := range cmd.SuggestionsFor(name) {
		if c, _, err := cmd.Find([]string{near}); err == nil && c.Annotations[removes] == "" {
			similar = append(similar, near)
		}
	}
	return similar
}

// removes is the annotation of commands that remove something.
const removes = "removes"

// arguments returns a check that the command line has the arguments in usage, one for each word. If
// the last word ends in "...", one or more arguments may take its place.
func arguments(usage string) cobra.PositionalArgs {
	words := strings.Fields(usage)
	more := strings.HasSuffix(usage, "...")
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) > 0 && len(similarCommands(cmd, args[0])) > 0:
			return withoutCommand(cmd, args)
		case len(args) < len(words) || len(args) > len(words) && !more:
			return argumentCountError(cmd, usage, args)
		case strings.HasPrefix(usage, "GROUP"):
			return checkGroupName(args[0])
		}
		return nil
	}
}

// checkGroupName refuses an empty group name, which a script passes if its variable is not set.
// Keys need no such check: the empty key is valid.
func checkGroupName(name string) error {
	if name == "" {
		return mistake.Errorf("GROUP must not be empty")
	}
	return nil
}

func argumentCountError(cmd *cobra.Command, usage string, args []string) error {
	return mistake.Errorf("%s: expected %s, got %s", cmd.Name(), cmp.Or(usage, "no arguments"), english.Plural(len(args), "argument", ""))
}

var (
	//go:embed help_origins.txt
	originsTopic string
	//go:embed help_memcached.txt
	memcachedTopic string
)

// newHelpTopics returns what "help" explains besides the commands. Cobra lists a command that runs
// nothing as a topic.
func newHelpTopics() []*cobra.Command {
	return []*cobra.Command{
		{Use: "origins", Short: "File, HTTP and S3 origins: caching rules, redirects and retries", Long: originsTopic},
		{Use: "memcached", Short: "Memcached compatibility, consistency and authentication", Long: memcachedTopic},
	}
}
