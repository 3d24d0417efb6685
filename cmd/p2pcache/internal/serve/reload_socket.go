package serve

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/unixsocket"
)

// The sender of SIGHUP does not learn the outcome. A separate check of the files cannot predict it
// either: some errors depend on the running member, and systemd gives ExecReload no credentials.
// So the member takes reload requests on a Unix socket. The client sends reloadCommand, and gets a
// ReloadReply in JSON. A mere connection does nothing, because unixsocket.Listen probes with one.

const reloadCommand = "reload\n"

const (
	// reloadSocketMode lets only the member's user and root connect, who could also send SIGHUP.
	reloadSocketMode = 0o600

	// reloadSocketTimeout limits each wait for a client, which delays the others.
	reloadSocketTimeout = 5 * time.Second

	// acceptPause is the wait after an error of Accept, such as too many open files.
	acceptPause = 100 * time.Millisecond

	// maxReplyBytes limits what RequestReload reads.
	maxReplyBytes = 16 << 20
)

// ReloadReply is the outcome of a reload. It has failed if there are Errors.
type ReloadReply struct {
	Reloaded     []string `json:"reloaded,omitempty"`      // the changes that were applied
	NeedsRestart []string `json:"needs_restart,omitempty"` // the changes that were not
	Errors       []string `json:"errors,omitempty"`
}

// RequestReload makes the member at a socket reload its configuration, and waits for the outcome.
func RequestReload(socket string, timeout time.Duration) (ReloadReply, error) {
	conn, err := net.DialTimeout("unix", socket, timeout)
	if err != nil {
		return ReloadReply{}, fmt.Errorf("cannot connect to the member's --%s: %w", config.ReloadSocketFlag, err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(timeout)) // if the connection is broken, so is the write
	if _, err := io.WriteString(conn, reloadCommand); err != nil {
		return ReloadReply{}, fmt.Errorf("failed to send the reload request: %w", err)
	}
	var reply ReloadReply
	if err := json.NewDecoder(io.LimitReader(conn, maxReplyBytes)).Decode(&reply); err != nil {
		return ReloadReply{}, fmt.Errorf("no response to the reload request: %w; see the member's log for the outcome", err)
	}
	return reply, nil
}

// reloadSocket serves one client at a time. A nil *reloadSocket serves nothing.
type reloadSocket struct {
	listener net.Listener
	requests chan<- chan<- ReloadReply // each request is the channel for its reply
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// startReloadSocket opens --reload-socket, if it is set.
func (s *server) startReloadSocket() error {
	path := s.plan.ReloadSocket
	if path == "" {
		return nil
	}
	l, err := unixsocket.Listen(path, reloadSocketMode)
	if err != nil {
		return config.PortError(config.ReloadSocketFlag, path, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &reloadSocket{listener: l, requests: s.reloadRequests, cancel: cancel}
	r.running.Go(func() { r.accept(ctx) })
	s.reloadSocket = r
	return nil
}

func (r *reloadSocket) accept(ctx context.Context) {
	for {
		conn, err := r.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(acceptPause)
			continue
		}
		r.serve(ctx, conn)
	}
}

// serve ignores errors of the connection. They concern only the client, which reports them.
func (r *reloadSocket) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()

	_ = conn.SetReadDeadline(time.Now().Add(reloadSocketTimeout))
	command := make([]byte, len(reloadCommand))
	if _, err := io.ReadFull(conn, command); err != nil || string(command) != reloadCommand {
		return
	}
	replies := make(chan ReloadReply, 1)
	select {
	case r.requests <- replies:
	case <-ctx.Done():
		return
	}
	reply := <-replies
	_ = conn.SetWriteDeadline(time.Now().Add(reloadSocketTimeout))
	_ = json.NewEncoder(conn).Encode(reply)
}

// close removes the socket, and disconnects its client. It is idempotent.
func (r *reloadSocket) close() {
	if r == nil {
		return
	}
	r.cancel()
	r.listener.Close()
	r.running.Wait()
}
