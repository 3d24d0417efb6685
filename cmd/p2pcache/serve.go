package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/units"
)

const serveHelp = `Run a member. It joins the members that --join names, shares their groups, and hands over what it holds when it is stopped.

Each flag can also be given as a variable, --log-format as P2PCACHE_LOG_FORMAT, or in the YAML file that --config names,
as log-format; a flag wins over a variable, a variable over the file. A variable holds lists with commas, or several
groups with semicolons; the file may hold them as YAML lists.

Groups are NAME=SIZE, as in scores=64MiB: a name, and the memory that it may take on this member. Options may follow, as in
scores=64MiB,ttl=5m,replicas=2; a rolling restart may change them:
` + config.GroupHelp + `

A group's size may be a percentage, such as 50%, of GOMEMLIMIT, the container's limit or the machine's memory, whichever is least.
Times are in ` + units.Durations + `. Sizes are in ` + units.Sizes + `.

Origins, which --origin names:
  demo                              three scores in the group scores; each search is logged
  http://HOST/PATH/{group}/{key}    a GET; the reply's Cache-Control sets the value's life; 404 is not found
  s3://BUCKET/PREFIX                an object for each key; credentials, region and endpoint as for AWS's tools
  file:DIR or file:DIR/{group}      a file for each key
  none                              nothing to load: the group holds what is put

A / in a key goes to an HTTP origin as %2F. Apache answers that with 404 unless it has AllowEncodedSlashes NoDecode.
In a configuration file, the origin's option "slashes: keep" sends it as /.
There is no SQL origin. "p2pcache help origins" has the rules of each kind, and "p2pcache help memcached" those of --memcached.

When the member serves, one line goes to standard output: ready name=NAME listen=HOST:PORT gossip=IP:PORT. A NAME with spaces is
in quotes. The member has tried to join by then; if no seed answered, it serves alone and goes on trying. Logs go to standard error.

Loads are traced by OpenTelemetry if OTEL_EXPORTER_OTLP_ENDPOINT names a collector, and an HTTP origin is told of the trace.

SIGHUP makes the member read its files again: it adds and removes groups, and changes their size, times and origin, the log
level, the secret, the client tokens and the certificates. What needs a restart is logged. A file that is wrong, or that keeps
none of the groups, changes nothing. "p2pcache help config" shows a file.

SIGTERM or SIGINT makes the member drain and leave, within --drain-timeout, and exit with 0. A second one makes it leave at
once and exit with 1, unless it comes within 100 ms, as the first sent twice.`

const serveExample = `  p2pcache serve
  p2pcache serve --listen 127.0.0.1:9998 --gossip 127.0.0.1:7947 --join 127.0.0.1:7946
  p2pcache serve --listen 10.0.0.1:9999 --gossip 10.0.0.1:7946 --secret-file secret.txt \
    --group pages=1GiB,ttl=5m --origin 'http://10.0.0.9/{group}/{key}'`

// newServeCommand returns "serve", for the command line args. The node reads its files again for
// each signal from reloads.
func newServeCommand(args []string, reloads <-chan os.Signal) *cobra.Command {
	s := config.Default()
	flags := s.Flags()
	cmd := &cobra.Command{
		Use:     "serve",
		Short:   "Run a member",
		Long:    serveHelp,
		Example: serveExample,
		Args:    arguments(""),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := s.Fill(flags); err != nil {
				return err
			}
			return serve.Run(s, args, reloads, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	cmd.SuggestFor = []string{"start", "run", "agent"}
	cmd.Flags().AddFlagSet(flags)
	return cmd
}
