package main

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
)

func newVersionCommand() *cobra.Command {
	cmd := newClientCommand("version", "", "Print the version and build information", func(ctx context.Context, s *session) error {
		var node pages.Stats
		if err := s.page(ctx, pages.StatsPath, nil, &node); err != nil {
			return fmt.Errorf("version: %w", err)
		}
		return printVersions(s.cmd, versions{thisBuild(), &nodeVersion{node.Name, node.Version}})
	})
	ask := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("server") { // P2PCACHE_SERVER has no effect here
			return ask(cmd, args)
		}
		return printVersions(cmd, versions{build: thisBuild()})
	}
	cmd.Long = "Print the version and build information of this binary. With --server, also print that member's version."
	cmd.Example = "  p2pcache version\n  p2pcache version --server 10.0.0.1:9999 --json"
	return cmd
}

// versions is the JSON output of version.
type versions struct {
	build
	Node *nodeVersion `json:"node,omitempty"`
}

type nodeVersion struct {
	Name    string `json:"name"`
	Version string `json:"version"`
}

func printVersions(cmd *cobra.Command, v versions) error {
	out := cmd.OutOrStdout()
	if asJSON, _ := cmd.Flags().GetBool("json"); asJSON {
		return json.NewEncoder(sanitize.JSON(out)).Encode(v)
	}
	_, err := fmt.Fprintln(out, v.build)
	if v.Node != nil {
		_, err = fmt.Fprintln(out, "node", sanitize.Line(v.Node.Name), sanitize.Line(v.Node.Version))
	}
	return err
}

// build describes how a binary was built.
type build struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func (b build) String() string { return fmt.Sprintf("p2pcache %s %s %s", b.Version, b.Go, b.Platform) }

func thisBuild() build {
	version, revision := pages.Build()
	return build{version, revision, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
}
