// Command p2pcache runs a member of a peer-to-peer read-through cache, and is the command-line
// client for a running cluster.
//
// "p2pcache serve" starts a member that loads cache misses from an HTTP service, S3 or files, and
// serves HTTP and memcached clients:
//
//	p2pcache serve --group pages=1GiB,ttl=5m --origin 'http://10.0.0.9/{key}'
//
// "get", "put", "rm" and "purge" read, write and invalidate keys through any member. "members",
// "stats", "top" and "hot" inspect the cluster. "p2pcache help" lists all commands. To cache SQL
// queries, embed [github.com/p2pcache/p2pcache/node/memo] in a Go program instead.
//
// The exit code is 0 on success, 1 on failure, 2 for a usage error, and 4 if the key or group does
// not exist.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
	"github.com/p2pcache/p2pcache/node"
)

func main() {
	// A supervisor may ask for a reload at any moment, which must not end a node. The signal waits
	// in the channel until the node is ready.
	reloads := make(chan os.Signal, 1)
	signal.Notify(reloads, syscall.SIGHUP)
	os.Exit(run(os.Args[1:], reloads, os.Stdin, os.Stdout, os.Stderr))
}

// run executes one command line and returns the exit code of the process. reloads gets SIGHUP.
func run(args []string, reloads chan os.Signal, in io.Reader, out, errOut io.Writer) int {
	root := newRootCommand(args, reloads)
	if cmd, _, err := root.Find(args); err != nil || cmd.Name() != "serve" {
		signal.Stop(reloads) // other commands end with their terminal
	}
	root.SetIn(in)
	root.SetOut(out)
	root.SetErr(errOut)
	cmd, err := root.ExecuteC()
	code := exitCode(err)
	report := func() {
		printProblems(errOut, err)
		if code == exitUsage {
			fmt.Fprintf(errOut, "See '%s --help'.\n", cmd.CommandPath())
		}
	}
	switch {
	case err == nil:
	case cmd.Name() == "serve": // a supervisor can restart a node only if it ends
		serve.TryOutput(report)
	default:
		report()
	}
	return code
}

// printProblems prints each problem in err on a line.
func printProblems(errOut io.Writer, err error) {
	for _, problem := range mistake.Texts(err) {
		fmt.Fprintf(errOut, "p2pcache: %s\n", sanitize.Text(problem))
	}
}

// Exit codes. With them, scripts can distinguish a missing key from a failure.
const (
	exitDone     = 0
	exitFailed   = 1
	exitUsage    = 2
	exitNotFound = 4
)

func exitCode(err error) int {
	switch _, usage := errors.AsType[*mistake.Error](err); {
	case err == nil:
		return exitDone
	case usage:
		return exitUsage
	case errors.Is(err, node.ErrNotFound), errors.Is(err, node.ErrUnknownGroup):
		return exitNotFound
	}
	return exitFailed
}
