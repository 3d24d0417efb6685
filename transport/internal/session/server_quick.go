package session

import (
	"context"
	"sync"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Most writes between members wait for nothing, and waking a goroutine for them costs as much as
// making them. So the session's reader answers them itself. If one has to wait after all, another
// goroutine takes over the reading, and the old reader stays with the request.

// quickRequest is a request that the session's reader answers. It is also the parent of the
// request's context, and so learns when the Handler is about to wait: see wire.QuickHandler.
type quickRequest struct {
	context.Context // of the session

	session *serverSession
	id      uint64
	length  int // of its memory
	request wire.Request
	ctx     context.Context // of the request

	// first is done by whichever comes first: the answer, or a call of Done.
	first sync.Once
}

// startOrder is start for a member's Order. If the Handler says that it is quick, it is left in
// s.quick for the reader's loop.
func (s *serverSession) startOrder(in *wire.RequestFrame, r wire.Request) bool {
	q := &quickRequest{Context: s.ctx, session: s, id: in.ID, length: len(in.Value) + limits.RequestBytes, request: r}
	var err error
	q.request.Value = nil
	if q.request.Change, err = wire.ParseChange(r.Value); err != nil || !s.server.Quick.IsQuick(&q.request) {
		return s.start(in, r)
	}
	var refused *wire.Response
	if q.ctx, refused = s.admit(q, in, r, len(in.Value)); refused != nil {
		return s.reply(in.ID, in.Peer, refused)
	}
	s.quick = q
	return true
}

// answer answers the request, and reports whether the caller is still the session's reader.
func (q *quickRequest) answer() (reads bool) {
	s := q.session
	resp := s.server.Serve(q.ctx, q.request)
	if q.first.Do(func() { reads = true }); !reads {
		s.finish(q.ctx, q.id, true, &resp)
		s.answering.Add(-1)
		s.usage.Add(-q.length)
		return false
	}
	s.unregister(q.ctx, q.id)
	if reads = s.reply(q.id, true, &resp); !reads {
		s.close()
	}
	return reads
}

// Done starts another reader, unless the request is answered.
func (q *quickRequest) Done() <-chan struct{} {
	q.first.Do(q.startReader)
	return q.Context.Done()
}

// startReader also counts the request like one with a goroutine of its own, which it now is.
func (q *quickRequest) startReader() {
	s := q.session
	s.answering.Add(1)
	s.usage.Add(q.length)
	s.work.Add(1)
	if !s.server.workers.Go(func() { defer s.work.Done(); s.serve() }) {
		s.end() // the goroutine that writes closes the session
		s.work.Done()
	}
}
