package objects

import (
	"io"
	"time"
)

const (
	// pieceBytes is the length of the buffer through which a download writes if memory is scarce.
	pieceBytes = 32 << 10

	// A download looks whether others want its chunks after minCheck, and then less often while its
	// client reads nothing.
	minCheck = 20 * time.Millisecond
	maxCheck = 250 * time.Millisecond
)

// memoryLimit is the state of an Object whose chunks count as memory for values in transit. It
// gives them back if others wait while its client does not read, and later gets them again.
type memoryLimit struct {
	piece []byte // only the goroutine that writes uses it

	// The Object's lock guards these.
	usedAt time.Time   // when a chunk last arrived or was read
	check  *time.Timer // calls giveBack; nil before the first chunk
}

// watch is called when a chunk that counts has arrived.
func (o *Object) watch() {
	o.mu.Lock()
	defer o.mu.Unlock()
	l := o.limit
	if l.usedAt = time.Now(); l.check == nil {
		l.check = time.AfterFunc(minCheck, o.giveBack)
	} else {
		l.check.Reset(minCheck)
	}
}

// giveBack drops the chunks whose memory others want. It runs again for as long as some are left.
// To drop a chunk that has another holder would free nothing.
func (o *Object) giveBack() {
	o.mu.Lock()
	defer o.mu.Unlock()
	idle := time.Since(o.limit.usedAt)
	o.dropLocked(func(f *fetch) bool { return f.holders == 1 && f.memory.IsWanted(idle) })
	if len(o.window) > 0 {
		o.limit.check.Reset(min(max(idle, minCheck), maxCheck))
	}
}

// writeSome writes the first bytes of a span, at most to the end of their chunk.
func (o *Object) writeSome(w io.Writer, s span) (int, error) {
	data, held, err := o.toWrite(s)
	if err != nil {
		return 0, err
	}
	if held != nil {
		defer o.release(held)
	}
	return w.Write(data)
}

// toWrite returns the first bytes of a span. If held is not nil, they are in its chunk, and the
// caller must release it. If memory is scarce, they are a copy. Then nothing refers to the chunk
// while the client is waited for, so it can be given back.
func (o *Object) toWrite(s span) (data []byte, held *fetch, err error) {
	f, err := o.await(s.from, s.to)
	if err != nil {
		return nil, nil, err
	}
	data = f.data[s.from-f.offset : min(int64(len(f.data)), s.to-f.offset)]
	switch {
	case f.memory == nil:
		return data, nil, nil
	case o.holdForWrite(f):
		return data, f, nil
	case o.limit.piece == nil:
		o.limit.piece = make([]byte, pieceBytes)
	}
	return o.limit.piece[:copy(o.limit.piece, data)], nil, nil
}

// holdForWrite adds a holder to a fetch, unless memory is scarce or was given back already.
func (o *Object) holdForWrite(f *fetch) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	ok := f.holders > 0 && f.memory.MayBlock()
	if ok {
		f.holders++
	}
	return ok
}
