package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/units"
	"github.com/p2pcache/p2pcache/internal/setting"
)

const serveHelp = `Run a cluster member. It joins the cluster through the seeds in --join, takes over its share of each group's keys, and hands off
its entries when it shuts down.

Every flag can also be set as an environment variable or in the YAML file given by --config: --log-format is P2PCACHE_LOG_FORMAT
or log-format. Flags override variables, and variables override the file. In a variable, separate list items with commas, and
groups with semicolons. The file also accepts YAML lists. --group, --join, --peers and --memcached may be repeated. If another
flag is repeated, its last value is used, with a warning.

A group is a named cache with its own memory limit on this member. Define it as NAME=SIZE, such as scores=64MiB, optionally
followed by options, as in scores=64MiB,ttl=5m,replicas=2. A rolling restart can change any option, but not add or remove chunk:
` + config.GroupHelp + `

SIZE can be a percentage, such as 50%, of the smallest of GOMEMLIMIT, the machine's memory, the limits of the container or service
(MemoryMax and MemoryHigh), and what ulimit -v and ulimit -d leave for the heap.
Durations are in ` + setting.DurationUnits + `.
Sizes are in ` + units.Sizes + `.
A group's size under 64KiB needs a unit. Numbers may have an exponent, as in 1e+06.

Origins, for --origin:
  demo                              three sample scores in the group "scores"; logs each load
  http://HOST/PATH/{group}/{key}    one GET per key; Cache-Control sets the TTL; 404 and 410 mean not found
  s3://BUCKET/PREFIX                one object per key; credentials, region and endpoint as for the AWS tools
  file:DIR or file:DIR/{group}      one file per key
  none                              no origin: the group holds only what clients store

A / in a key is sent to an HTTP origin as %2F, which Apache answers with 404 unless it has AllowEncodedSlashes NoDecode. To send
it as /, set the origin option "slashes: keep" in the configuration file. There is no SQL origin.
See "p2pcache help origins" for the rules of each origin, and "p2pcache help memcached" for --memcached.

A majority of the members decides each change of the cluster, so run at least three, on different hosts. A member without a majority
reads through: it caches nothing, and its writes and its Gets without an origin fail. A member without --join or --peers founds
a cluster by itself. A first start with seeds needs more than half of them, and each address of a DNS name is a seed.

/readyz succeeds once the member serves clients, also without a majority. /readyz?strict also fails while a new member is joining
(for at most 15 s, unless a seed rejects it or does not resolve), while the other members cannot reach its advertised address,
below --min-members, and on a member that has lost its majority and has a group without an origin.

With --secret-file, the traffic between members, and that of commands with the secret, is encrypted with TLS 1.3 and needs no
certificates. If a proxy blocks HTTP upgrades, nothing is sent, unless you set --encryption off. Only --tls-cert encrypts the
traffic of clients without the secret. Browsers and Prometheus always reach --admin unencrypted.

When the member is ready, it prints one line to standard output: ready name=NAME listen=HOST:PORT gossip=IP:PORT. A NAME with
spaces is quoted. If no seed has responded by then, the member reads through and keeps trying to join. Logs go to standard error.
Under systemd with Type=notify or notify-reload, the member also reports readiness, reloads and shutdown through NOTIFY_SOCKET.

If the machine's IP address changes, or the member has chosen a wrong one because its seeds or the route to them appeared after its
start, it restarts within the same process with the same settings, and prints a new ready line.

If OTEL_EXPORTER_OTLP_ENDPOINT is set, loads are traced with OpenTelemetry, and the trace context is propagated to HTTP origins.
OTEL_PROPAGATORS selects its format: tracecontext (the default), b3, b3multi, jaeger, xray, ottrace or none.

SIGHUP reloads the configuration. It adds and removes groups, and updates their size, TTLs, timeouts and origin, as well as the
log level, min-members, the secret, the client tokens and the certificates. Changes that need a restart are logged. The whole reload
is rejected if the file is invalid, keeps none of the existing groups, or drops the group that --memcached serves. A failed reload is
listed among the member's problems until a reload succeeds. With --reload-socket, "p2pcache config reload" does the same as SIGHUP,
and reports the outcome. "p2pcache help config" shows an example file.

SIGTERM or SIGINT starts a graceful shutdown: the member hands off its entries, leaves the cluster within --drain-timeout, and
exits with 0. It exits with 1 if it has lost entries without an origin, because their handoff to a remaining member or their snapshot
has failed. A second signal makes it exit immediately with 1, unless it arrives within 100 ms and so counts as a duplicate.`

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
		Short:   "Run a cluster member",
		Long:    serveHelp,
		Example: serveExample,
		Args:    arguments(""),
		RunE: func(cmd *cobra.Command, _ []string) error {
			load := func() (config.Settings, error) {
				err := s.Fill(flags)
				return s, err
			}
			return serve.Run(load, args, reloads, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	cmd.SuggestFor = []string{"start", "run", "agent"}
	cmd.Flags().AddFlagSet(flags)
	return cmd
}
