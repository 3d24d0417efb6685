package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// warnOfRepeatedFlags warns of each flag of cmd that takes one value, and is repeated in the
// command line args. It prints no value, because a URL may have a password.
func warnOfRepeatedFlags(cmd *cobra.Command, args []string) {
	_, rest, _ := cmd.Root().Find(args) // it has found cmd before
	given := valuesOfFlags(cmd.Flags(), rest)
	cmd.Flags().Visit(func(f *pflag.Flag) {
		values := given[f.Name]
		if f.NoOptDefVal != "" { // a switch that is merely repeated loses nothing
			values = slices.Compact(values)
		}
		if _, isList := f.Value.(pflag.SliceValue); !isList && len(values) > 1 {
			printWarnings(cmd, []string{fmt.Sprintf("warning: --%s was given more than once; using the last value", f.Name)})
		}
	})
}

// valuesOfFlags returns all values that args has for each flag, by its name. It sets no flag.
func valuesOfFlags(flags *pflag.FlagSet, args []string) map[string][]string {
	parser := pflag.NewFlagSet("", pflag.ContinueOnError)
	parser.SetNormalizeFunc(flags.GetNormalizeFunc())
	parser.AddFlagSet(flags)
	values := map[string][]string{}
	// The arguments were accepted before.
	_ = parser.ParseAll(args, func(f *pflag.Flag, value string) error {
		values[f.Name] = append(values[f.Name], value)
		return nil
	})
	return values
}

// readsMemberSettings reports whether cmd takes the flags of serve. Package config reports repeated
// ones there.
func readsMemberSettings(cmd *cobra.Command) bool {
	return cmd.Flags().Lookup("listen") != nil
}
