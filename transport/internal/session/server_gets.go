package session

import (
	"bytes"
	"slices"
	"unsafe"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// If a member has many callers, dozens of their Gets arrive with one read. The session looks them
// up together, like the keys of a GetMany. The Handler then finds the group once, and waits for the
// memory of all keys at once. No Get waits for a request that has not arrived yet.

// maxBatchedGets limits the Gets that are looked up together. The session keeps memory for so many.
const maxBatchedGets = 32

// mayBatch reports whether a request can be looked up together with others.
func (s *serverSession) mayBatch(in *wire.RequestFrame) bool {
	return (len(s.gets) > 0 || s.in.Buffered()) && s.server.Many != nil && in.IsPlainPeerGet() && s.checkAccess(in) == nil
}

// batchGet adds a Get to the batch. It answers the batch before the next read of the connection,
// which overwrites the keys. It returns false if the session has ended.
func (s *serverSession) batchGet(in *wire.RequestFrame) bool {
	if len(s.gets) > 0 && !sameBatch(in, &s.gets[0]) && !s.answerGets() {
		return false
	}
	s.gets = append(s.gets, *in)
	if len(s.gets) < maxBatchedGets && s.in.Buffered() {
		return true
	}
	return s.answerGets()
}

// sameBatch reports whether two Gets can be keys of one GetMany, which has one group, sender and
// view.
func sameBatch(a, b *wire.RequestFrame) bool {
	return a.Sender == b.Sender && a.View == b.View && bytes.Equal(a.Group, b.Group)
}

// answerGets answers the Gets of the batch, if there are any. It returns false if the session has
// ended.
func (s *serverSession) answerGets() bool {
	gets, m := s.gets, &s.manyBuffers
	if len(gets) == 0 {
		return true
	}
	s.gets, m.keys = gets[:0], m.keys[:0]
	r := wire.Request{Op: wire.GetMany, Peer: true, View: gets[0].View, At: s.receivedAt}
	r.Group, r.Sender = s.internGroup(gets[0].Group), gets[0].Sender
	for i := range gets {
		m.keys = append(m.keys, borrow(gets[i].Key))
		r.Wants, r.Sent = r.Wants|gets[i].Wants, max(r.Sent, gets[i].Sent)
	}
	s.lookUpMany(&r)
	defer clear(m.items) // so that their values can be freed
	open := true
	for i := 0; i < len(gets) && open; i++ {
		if slices.Contains(m.missing, i) {
			open = s.handleRequest(&gets[i])
		} else {
			open = s.reply(gets[i].ID, true, &m.items[i])
		}
	}
	return open
}

// borrow returns a part of a frame as a string, without a copy. The Handler must not keep it: the
// next frames overwrite its bytes.
func borrow(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
