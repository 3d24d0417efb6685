package gossipnet

import (
	"context"
	"encoding/binary"
	"io"
	"net/netip"
)

// whichProcess is the Envelope.Process of a stream that only asks which process has an address. No
// process has an even ID. The answer is that ID in eight bytes, and only members of the same
// cluster get it.
const whichProcess = 2

// AskProcess returns the ID of the process that answers at an address, which need not be the one
// that it advertises. cluster is the ID of this member's cluster.
func (t *Transport) AskProcess(to netip.AddrPort, cluster uint64) (process uint64, _ error) {
	ctx, cancel := context.WithTimeout(t.ctx, dialTimeout)
	defer cancel()
	conn, err := t.sockets.Dial(ctx, to)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := conn.Write(Envelope{Process: whichProcess, Cluster: cluster}.streamHead()); err != nil {
		return 0, err
	}
	err = binary.Read(conn, binary.BigEndian, &process)
	return process, err
}

// tellProcess answers AskProcess, and returns the error that ends the stream.
func (t *Transport) tellProcess(st *stream, cluster uint64) error {
	process, ok := t.cfg.Identify(cluster)
	if !ok {
		return ErrOtherCluster
	}
	if err := binary.Write(st, binary.BigEndian, process); err != nil {
		return err
	}
	return io.EOF
}
