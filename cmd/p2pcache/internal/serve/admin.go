package serve

import (
	"context"
	"errors"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/descriptors"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/internal/halfclose"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/pages/command"
	"github.com/p2pcache/p2pcache/node"
)

// adminReadTimeout limits how long a request to the operators' address may take to arrive.
const adminReadTimeout = 10 * time.Second

// adminServer serves the operators' pages on an address of their own. A nil *adminServer serves
// nothing.
type adminServer struct {
	http     http.Server
	listener net.Listener
	done     sync.WaitGroup
}

// startAdmin adds the pages that only the command has, and opens the operators' address if there is
// one.
func (s *server) startAdmin() error {
	command.Extend(s.pages, command.DroppedLogLines(s.logs.queue.dropped.Load))
	if s.plan.Admin == "" {
		return nil
	}
	l, err := s.plan.Open("admin", s.plan.Admin)
	if err != nil {
		return err
	}
	operator, halfClosed := s.holdUpgrades(s.pages.Operator()), &halfclose.Requests{MaxConns: descriptors.Operators()}
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { halfClosed.Serve(operator, w, r) })
	a := &adminServer{listener: l, http: http.Server{
		Handler: handler, ReadTimeout: adminReadTimeout, MaxHeaderBytes: maxHeaderBytes(s.plan), ErrorLog: adminLog(s.log),
		ConnState: newAdminConns(descriptors.Operators(), s.log).note,
		// The plan has checked the address.
		BaseContext: func(net.Listener) context.Context { return access.AllowExposure(context.Background()) },
	}}
	stopping := make(chan struct{})
	halfClosed.Stopping = stopping
	a.http.RegisterOnShutdown(sync.OnceFunc(func() { close(stopping) }))
	a.done.Go(func() {
		if err := a.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			s.log.Error().Err(err).Msg("admin server failed; --admin no longer serves the dashboard and metrics; restart the member")
		}
	})
	s.admin = a
	s.log.Info().Stringer("addr", l.Addr()).Msg("serving the admin dashboard and metrics")
	return nil
}

// holdUpgrades delays HTTP upgrades until the node has started. A command would take a 503 for a
// proxy that blocks them, and fail.
func (s *server) holdUpgrades(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" && !pages.IsProbe(r) {
			s.awaitStart(r.Context())
		}
		next.ServeHTTP(w, r)
	})
}

// commandLine returns the command line of this process without the passwords of origins.
func commandLine() []string {
	args := make([]string, len(os.Args))
	for i, arg := range os.Args {
		args[i] = sanitize.Argument(arg)
	}
	return args
}

// maxHeaderBytes returns the limit for the header of a request. A byte of a key may take three
// bytes in a URL.
func maxHeaderBytes(p config.Plan) int {
	const least, otherFields = 64 << 10, 16 << 10
	longest := node.DefaultMaxKeyBytes
	for _, g := range p.Groups {
		longest = max(longest, g.Config.MaxKeyBytes)
	}
	return max(least, 3*longest+otherFields)
}

// adminLog returns a logger for errors of net/http. Clients can cause these errors, so it logs only
// a few lines a second.
func adminLog(logger zerolog.Logger) *log.Logger {
	const lines = 10
	return log.New(errorLogWriter{logger.Sample(&zerolog.BurstSampler{Burst: lines, Period: time.Second})}, "", 0)
}

type errorLogWriter struct{ log zerolog.Logger }

// Write logs line as a field. Fields are quoted, and the line may hold text that a client has sent.
func (c errorLogWriter) Write(line []byte) (int, error) {
	c.log.Warn().Str("cause", strings.TrimSpace(string(line))).Msg("admin HTTP request failed")
	return len(line), nil
}

// close waits a moment for requests in progress and then interrupts them.
func (a *adminServer) close() {
	if a == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if a.http.Shutdown(ctx) != nil {
		a.http.Close()
	}
	a.done.Wait()
}
