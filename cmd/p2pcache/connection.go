package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// defaultTimeout is the default time limit of client commands.
const defaultTimeout = 5 * time.Second

// clientFlags are the flags that all client commands share.
type clientFlags struct {
	server     string
	secretFile string
	tokenFile  string
	tls        node.TLSFiles
	encryption node.Encryption
	timeout    time.Duration
	json       bool
}

// newClientCommand returns a command that calls ask with a session, if the command line has the
// arguments in usage. ask has the time limit of --timeout.
func newClientCommand(name, usage, short string, ask func(context.Context, *session) error) *cobra.Command {
	return newCommandWithSession(name, usage, short, func(ctx context.Context, s *session) error { return s.withTimeout(ctx, ask) })
}

// withTimeout calls ask with the time limit of --timeout.
func (s *session) withTimeout(ctx context.Context, ask func(context.Context, *session) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return s.explain(ctx, ask(ctx, s))
}

// keysPerRound is how many of a command's arguments are written at a time. Concurrent requests
// share system calls, here and between the members.
const keysPerRound = 128

// writeEach calls write for all keys, even if some fail, and returns those that have succeeded, in
// order. Each round has the time limit of --timeout, and one that exceeds it is the last.
func (s *session) writeEach(ctx context.Context, keys []string, write func(context.Context, string) error) (done []string, err error) {
	errs := make([]error, len(keys))
	for first := 0; first < len(keys); first += keysPerRound {
		end := min(first+keysPerRound, len(keys))
		deadline := time.Now().Add(s.timeout)
		round, cancel := context.WithDeadline(ctx, deadline)
		var writes sync.WaitGroup
		for i := first; i < end; i++ {
			writes.Go(func() { errs[i] = write(round, keys[i]) })
		}
		writes.Wait()
		cancel()
		for i := first; i < end; i++ {
			if errs[i] == nil {
				done = append(done, keys[i])
			}
		}
		failed := errors.Join(errs[first:end]...)
		if failed != nil && !time.Now().Before(deadline) {
			err = s.timeoutError()
			if end < len(keys) {
				err = fmt.Errorf("%w; %d keys were not tried", err, len(keys)-end)
			}
			return done, explainedError{errors.Join(s.explain(ctx, errors.Join(errs[:first]...)), err)}
		}
	}
	return done, s.explain(ctx, errors.Join(errs...))
}

// newLongClientCommand returns a command that sends many requests, until it is done or interrupted.
// ask applies --timeout to each request.
func newLongClientCommand(name, usage, short string, ask func(context.Context, *session) error) *cobra.Command {
	return newCommandWithSession(name, usage, short, func(ctx context.Context, s *session) error { return s.untilInterrupted(ctx, ask) })
}

// untilInterrupted calls ask with a context that ends when the command is interrupted.
func (s *session) untilInterrupted(ctx context.Context, ask func(context.Context, *session) error) error {
	ctx, release := catchInterrupt(ctx)
	defer release()
	return s.explain(context.Background(), ask(ctx, s))
}

func newCommandWithSession(name, usage, short string, ask func(context.Context, *session) error) *cobra.Command {
	c := defaultClientFlags()
	shared := c.flags()
	cmd := &cobra.Command{
		Use:               strings.TrimSpace(name + " " + usage),
		Short:             short,
		Args:              arguments(usage),
		ValidArgsFunction: completeArguments(usage),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := config.FillFromEnvironment(shared, map[string]string{}); err != nil {
				return err
			}
			printWarnings(cmd, config.Misspelt(true))
			return c.run(cmd, args, ask)
		},
	}
	cmd.Flags().AddFlagSet(shared)
	config.AddSwitch(cmd.Flags(), &c.json, "json", "print JSON")
	return cmd
}

func printWarnings(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		fmt.Fprintf(cmd.ErrOrStderr(), "p2pcache: %s\n", sanitize.Line(warning))
	}
}

func defaultClientFlags() *clientFlags {
	return &clientFlags{server: setting.DefaultListen, timeout: defaultTimeout}
}

// flags returns a flag set with the flags that can also be set in the environment.
func (c *clientFlags) flags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetNormalizeFunc(config.NormalizeFlag)
	config.AddText(flags, &c.server, "server", "`HOST[:PORT]` or URL of any cluster member [$P2PCACHE_SERVER]")
	config.AddText(flags, &c.secretFile, "secret-file", "`FILE` with the cluster secret [$P2PCACHE_SECRET_FILE]")
	config.AddText(flags, &c.tokenFile, "token-file", "`FILE` with the client token, for clients without the cluster secret [$P2PCACHE_TOKEN_FILE]")
	config.AddEncryptionFlag(flags, &c.encryption, "encrypt with the secret: auto, unless the member has off; required, always; off, only if the member requires it [$P2PCACHE_ENCRYPTION]")
	config.AddTLSFlags(flags, &c.tls)
	flags.Var(config.ParsedVar(&c.timeout, defaultTimeout.String(), "DURATION", setting.ParsePositiveDuration), "timeout", "how long to wait for a response [$P2PCACHE_TIMEOUT]")
	return flags
}

// session is one run of a client command.
type session struct {
	clientFlags
	cmd     *cobra.Command
	args    []string
	secrets setting.Secrets
	token   string
	client  *node.Client
	pages   *access.Client
	keys    *access.Keys // sign the requests for pages, which then go through client
}

func (c clientFlags) run(cmd *cobra.Command, args []string, ask func(context.Context, *session) error) error {
	secrets, err := setting.ReadSecrets("--secret-file", c.secretFile)
	if err != nil {
		return mistake.Mark(err)
	}
	c.server = withPort(c.server)
	useTLS, err := c.useTLS()
	if err != nil {
		return err
	}
	printWarnings(cmd, c.certificateWarnings())
	token, err := setting.ReadToken("--token-file", c.tokenFile)
	if err != nil {
		return mistake.Mark(err)
	}
	if err := c.checkEncryption(secrets); err != nil {
		return err
	}
	s := &session{clientFlags: c, cmd: cmd, args: args, secrets: secrets, token: token}
	if s.client, err = s.connect(c.server); err != nil {
		return err
	}
	defer s.client.Close()
	if s.keys, err = access.NewKeys(secrets.All...); err != nil {
		return err
	}
	s.keys.SendThrough(hook.Of(s.client))
	s.pages = access.NewClient(s.keys, useTLS)
	s.pages.Token = token
	defer s.pages.Close()
	return ask(cmd.Context(), s)
}

// withPort adds the default port to the address of a server that has none.
func withPort(server string) string {
	if _, _, err := net.SplitHostPort(server); err == nil || strings.Contains(server, "/") {
		return server
	}
	_, port, _ := net.SplitHostPort(setting.DefaultListen)
	return net.JoinHostPort(strings.Trim(server, "[]"), port)
}

// connect returns a client of the node at server.
func (s *session) connect(server string) (*node.Client, error) {
	client, err := node.NewClient(node.ClientConfig{
		Server: server, Secret: s.secrets.Current(), AcceptSecrets: s.secrets.Others(), Token: s.token, TLSFiles: s.tls,
		Encryption: s.encryption,
	})
	if err != nil {
		return nil, mistake.Errorf("--server %q: %w", server, err)
	}
	return client, nil
}

// useTLS changes the server's URL to https if there are files for TLS. It returns a function that
// provides the TLS configuration for each new connection.
func (c *clientFlags) useTLS() (func() *tls.Config, error) {
	files := c.tls
	first, err := files.Config()
	if err != nil {
		return nil, mistake.Errorf("cannot load the TLS files: %w", err)
	}
	if first != nil && !strings.Contains(c.server, "://") {
		c.server = "https://" + c.server
	}
	return func() *tls.Config {
		if now, err := files.Config(); err == nil { // it fails while the files are being written
			return now
		}
		return first
	}, nil
}

// scheme returns the URL scheme for other members, which is the same as for the server.
func (c clientFlags) scheme() string {
	if strings.HasPrefix(c.server, "https://") {
		return "https://"
	}
	return "http://"
}

// printJSON prints v on one line.
func (s *session) printJSON(v any) error {
	return newJSONEncoder(s.cmd.OutOrStdout()).Encode(v)
}
