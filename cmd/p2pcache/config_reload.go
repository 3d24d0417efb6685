package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
)

const configReloadHelp = `Make a member on this machine reload its configuration, as SIGHUP does, and wait for the outcome. The exit code is 1 if the member
rejects the configuration, or fails to apply a part of it. Changes that need a restart cause a warning.

The member must run with --reload-socket. Only its own user and root can connect to that socket.`

// reloadWait is above the member's own limit, so that the member reports why a reload is slow.
const reloadWait = serve.ReloadTimeout + 30*time.Second

func newConfigReloadCommand() *cobra.Command {
	var socket string
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetNormalizeFunc(config.NormalizeFlag)
	config.AddText(flags, &socket, config.ReloadSocketFlag, "`PATH` of the member's --reload-socket [$P2PCACHE_RELOAD_SOCKET]")
	cmd := &cobra.Command{
		Use:     "reload",
		Short:   "Reload a running member's configuration, and report the outcome",
		Long:    configReloadHelp,
		Example: "  p2pcache config reload --reload-socket /run/p2pcache/reload.sock",
		Args:    arguments(""),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := config.FillFromEnvironment(flags, map[string]string{}); err != nil {
				return err
			}
			if socket == "" {
				return mistake.Errorf("missing --%s; set it to the same path as for p2pcache serve", config.ReloadSocketFlag)
			}
			reply, err := serve.RequestReload(socket, reloadWait)
			if err != nil {
				return err
			}
			return printReload(cmd, reply)
		},
	}
	cmd.Flags().AddFlagSet(flags)
	return cmd
}

// printReload prints the changes in a reply, and returns its errors.
func printReload(cmd *cobra.Command, reply serve.ReloadReply) error {
	if len(reply.Reloaded) > 0 {
		fmt.Fprintf(cmd.OutOrStdout(), "reloaded: %s\n", sanitize.Line(strings.Join(reply.Reloaded, ", ")))
	} else if len(reply.Errors) == 0 {
		fmt.Fprintln(cmd.OutOrStdout(), "reloaded: no changes applied")
	}
	if len(reply.NeedsRestart) > 0 {
		printWarnings(cmd, []string{"these changes take effect only after a restart: " + strings.Join(reply.NeedsRestart, ", ")})
	}
	var errs []error
	for _, text := range reply.Errors {
		errs = append(errs, errors.New("reload failed: "+text))
	}
	return errors.Join(errs...)
}
