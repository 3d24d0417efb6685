// Package serve runs a node, with its groups and pages, until it is told to stop.
package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

// sameSignalWindow is the time in which a second signal is taken for a repetition of the first.
// timeout(1), for one, sends a signal to both the process and its process group.
const sameSignalWindow = 100 * time.Millisecond

var errLeftAtOnce = errors.New("told twice to stop: left at once, before everything was handed over")

// Run runs a node until it is told to stop. It writes a line to out when the node is ready, and
// logs to errOut. For each signal from reloads, it reads the settings in args again.
func Run(s config.Settings, args []string, reloads <-chan os.Signal, out, errOut io.Writer) error {
	// The reader of the log may exit, and that must not stop the node.
	signal.Ignore(syscall.SIGPIPE)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)

	logs := openLog(errOut, s.LogFormat, s.LogLevel, s.ProvisionalName())
	defer logs.queue.flush()
	server, err := newServer(s, logs)
	if err != nil {
		return err
	}
	defer server.close()
	server.args = args
	if err := server.start(signals); err != nil {
		return server.abandonStart(err, signals)
	}
	close(server.joined)
	server.pages.SetReady()
	logs.queue.flush() // a script that has read the ready line may look for addresses in the log
	TryOutput(func() {
		if _, err := fmt.Fprintln(out, server.readyLine()); err != nil {
			server.log.Warn().Err(err).Msg("cannot say on standard output that it is ready")
		}
	})
	reason, ended := server.reloadUntil(signals, reloads)
	server.logDraining(reason)
	stop := showHandOver(errOut, server.node)
	err = server.leave(signals)
	TryOutput(stop)
	signal.Stop(signals) // from now on a signal ends the process, in case Close takes long
	return errors.Join(ended, err)
}

// start does all that comes before clients are served.
func (s *server) start(stop <-chan os.Signal) error {
	if err := s.startAll(stop); err != nil {
		return err
	}
	s.pages.SetUnready("joining")
	if err := s.join(); err != nil {
		return err
	}
	return s.checkObjects()
}

// abandonStart ends a start that has failed or was stopped, and returns the process's error. The
// node must leave in order: Close counts as a crash, which voids the snapshots of all members. It
// may also have been handed entries.
func (s *server) abandonStart(cause error, signals <-chan os.Signal) error {
	switch {
	case s.node == nil:
		return cause
	case errors.Is(cause, errStopped):
		return s.leave(signals)
	}
	return errors.Join(cause, s.leave(signals))
}

func (s *server) logDraining(signal string) {
	s.log.Info().Str("signal", signal).Stringer("limit", s.plan.DrainTimeout).Msg("draining; a second signal leaves at once")
}

// errAddressLost makes the process exit with an error, so that a supervisor restarts it.
var errAddressLost = errors.New("the address of this machine has changed: start the node again")

// reloadUntil reloads the settings for each signal from reloads, until the node has to stop. Then
// it returns the signal, or the error that was the reason.
func (s *server) reloadUntil(stop, reloads <-chan os.Signal) (reason string, wrong error) {
	originChecks := time.NewTicker(originCheckInterval)
	defer originChecks.Stop()
	for {
		select {
		case <-originChecks.C:
			s.checkOrigins()
		case sig := <-stop:
			return sig.String(), nil
		case <-s.node.AddressLost():
			return "none", errAddressLost
		case <-reloads:
			s.reload()
		}
	}
}

// leave hands over all entries and leaves the cluster. A second signal interrupts it.
func (s *server) leave(signals <-chan os.Signal) error {
	firstSignal := time.Now()
	s.pages.SetUnready("draining")
	ctx, cancel := context.WithTimeout(context.Background(), s.plan.DrainTimeout)
	defer cancel()
	s.checkOrigins()
	left := make(chan error, 1)
	// This goroutine ends when ctx is done, when Close is called, or with the process.
	go func() { left <- s.node.Leave(ctx) }()
	for {
		select {
		case err := <-left:
			s.logLeft(err)
			return nil
		case <-signals:
			if time.Since(firstSignal) > sameSignalWindow {
				return errLeftAtOnce
			}
		}
	}
}

func (s *server) logLeft(err error) {
	if err != nil {
		s.log.Warn().Err(err).Msg("left before everything was handed over")
		return
	}
	s.log.Info().Msg("left")
}
