// Package serve runs a node, with its groups and pages, until it is told to stop.
package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/schollz/progressbar/v3"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

var errLeftAtOnce = errors.New("shutdown forced by a second signal; some entries may not have been handed off to other members")

// Run runs a node with the settings from load, until it is told to stop. It writes a line to out
// when the node is ready, and logs to errOut. For each signal from reloads, it reads the settings
// in args again. It replaces a node that has lost its address by a new one.
func Run(load func() (config.Settings, error), args []string, reloads <-chan os.Signal, out, errOut io.Writer) error {
	// The reader of the log may exit, and that must not stop the node.
	signal.Ignore(syscall.SIGPIPE)
	stop := watchStopSignals()
	defer stop.release()

	settings, err := interruptible(stop.ctx, 0, load)
	if err != nil {
		return unlessStopped(err)
	}
	logs := openLog(errOut, settings.LogFormat, settings.LogLevel, settings.ProvisionalName())
	logs.hold.begin()
	defer logs.flush()
	prepare := func() (*server, error) { return newServerFor(settings, logs) }
	for {
		next, err := interruptible(stop.ctx, 0, prepare)
		if err != nil {
			return unlessStopped(err)
		}
		next.args = args
		next.stop = stop
		if err := next.run(reloads, out, errOut); !errors.Is(err, errAddressLost) {
			stop.release() // from now on a signal ends the process, in case close takes long
			next.close()
			return err
		}
		next.close()
		logs.began = time.Now()
		// Only the TLS files are read again. Another may be a pipe, or have become invalid.
		prepare = func() (*server, error) { return newServer(next.plan, logs) }
	}
}

// unlessStopped returns nil if err is only the result of a signal, and err otherwise.
func unlessStopped(err error) error {
	if errors.Is(err, errStopped) {
		return nil
	}
	return err
}

// run starts the node, serves, and leaves the cluster.
func (s *server) run(reloads <-chan os.Signal, out, errOut io.Writer) error {
	if err := s.start(); err != nil {
		return s.abandonStart(err)
	}
	close(s.joined)
	s.pages.SetReady()
	s.notify(stateReady, statusReady)
	s.logs.flush() // a script that has read the ready line may look for addresses in the log
	TryOutput(func() {
		if _, err := fmt.Fprintln(out, s.readyLine()); err != nil {
			s.log.Warn().Err(err).Msg(`failed to write the "ready" line to standard output`)
		}
	})
	if isAddressLost := s.reloadUntilStopped(reloads); isAddressLost {
		return s.leaveToRestart()
	}
	s.beginShutdown()
	hideBar := showHandOver(errOut, s.node)
	err := s.leave()
	TryOutput(hideBar)
	return err
}

// start does all that comes before clients are served.
func (s *server) start() error {
	if err := s.startAll(); err != nil {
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
func (s *server) abandonStart(cause error) error {
	if s.node == nil {
		return unlessStopped(cause)
	}
	if errors.Is(cause, errStopped) {
		s.beginShutdown()
		return s.leave()
	}
	s.notify(stateStopping, statusLeaving)
	return errors.Join(cause, s.leave())
}

const statusLeaving = "handing off entries and leaving the cluster"

// beginShutdown reports that a signal has arrived.
func (s *server) beginShutdown() {
	s.log.Info().Stringer("signal", s.stop.first).Stringer("limit", s.plan.DrainTimeout).
		Msg("shutting down gracefully; send the signal again to exit immediately")
	s.notify(stateStopping, statusLeaving)
}

// errAddressLost makes Run start a new node.
var errAddressLost = errors.New("the member has lost its address")

// leaveToRestart returns errAddressLost, unless the process must end. An exit would not do: a new
// container may choose too early again. systemd is not told, because it would end the process.
func (s *server) leaveToRestart() error {
	s.log.Warn().Msg("restarting this member, so that it chooses its address again")
	err := s.leave()
	if s.stop.ctx.Err() != nil {
		return err
	}
	if err != nil {
		s.log.Error().Err(err).Msg("graceful shutdown failed; restarting nevertheless")
	}
	return errAddressLost
}

// reloadUntilStopped reloads the settings for each signal from reloads, and each request on the
// reload socket, until a signal stops the node, or it has lost its address.
func (s *server) reloadUntilStopped(reloads <-chan os.Signal) (isAddressLost bool) {
	originChecks := time.NewTicker(originCheckInterval)
	defer originChecks.Stop()
	for {
		select {
		case <-originChecks.C:
			s.checkOrigins()
		case <-s.stop.ctx.Done():
			return false
		case <-s.node.AddressLost():
			return true
		case <-reloads:
			s.reload()
		case replies := <-s.reloadRequests:
			replies <- s.reload().reply()
		}
	}
}

// leave hands over all entries and leaves the cluster. A second signal interrupts it. Other than
// that, only the loss of entries without an origin is an error, which should stop a deploy.
func (s *server) leave() error {
	s.pages.SetUnready("draining")
	s.reloadSocket.close()
	ctx, cancel := context.WithTimeout(context.Background(), s.plan.DrainTimeout)
	defer cancel()
	s.checkOrigins()
	left := make(chan error, 1)
	// This goroutine ends when ctx is done, when Close is called, or with the process.
	go func() { left <- s.node.Leave(ctx) }()
	select {
	case err := <-left:
		if errors.Is(err, node.ErrEntriesLost) {
			return err
		}
		s.logLeft(err)
		return nil
	case <-s.stop.forced:
		return errLeftAtOnce
	}
}

func (s *server) logLeft(err error) {
	if err != nil {
		s.log.Warn().Err(err).Msg("graceful shutdown did not finish; some entries may not have been handed off")
		return
	}
	s.log.Info().Msg("left the cluster")
}

// showHandOver shows a progress bar on a terminal while a leaving node hands over its entries,
// until stop is called.
func showHandOver(out io.Writer, n interface{ Stats() node.Stats }) (stop func()) {
	if !terminal.IsTerminal(out) {
		return func() {} // the log has the same information
	}
	bar := terminal.NewBar(out, -1, "handing off entries", progressbar.OptionShowCount(), progressbar.OptionShowIts())
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(terminal.BarInterval)
		defer tick.Stop()
		for {
			select {
			case <-done:
				_ = bar.Finish()
				return
			case <-tick.C:
			}
			if h := hook.Of(n.Stats()).HandOver; h.Running && h.Leaving && h.Entries > 0 {
				bar.ChangeMax64(max(h.Entries, h.Seen))
				_ = bar.Set64(h.Seen) // a bar that cannot be drawn is no reason to stop
			}
		}
	})
	return func() { close(done); wg.Wait() }
}
