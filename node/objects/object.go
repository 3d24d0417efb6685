package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/transport"
)

// maxAhead is how many chunks a reader gets before it needs them.
const maxAhead = 3

// Object reads one version of an object. It implements [io.ReaderAt], [io.ReadSeekCloser] and
// [io.WriterTo]. It buffers up to four chunks, and reads ahead during sequential reads. ReadAt may
// be called concurrently, but the calls share that buffer, so open one Object per reader for
// concurrent small reads at different offsets.
//
// A read fails with [ErrChanged] if it needs a chunk of a version that the origin no longer has.
// Other errors are those of [node.Group.Get].
type Object struct {
	key  string
	get  getter
	info Info

	download *download    // nil unless Group.Open has begun a download
	limit    *memoryLimit // nil unless the Object is read for a request in HTTP

	ttl, age time.Duration // of the Info; both are 0 if it does not expire

	ctx     context.Context // ends with Close
	cancel  context.CancelCauseFunc
	running sync.WaitGroup // the fetches

	mu       sync.Mutex // guards following
	record   *record    // may be replaced by one of the same content
	position int64      // of Read
	window   []*fetch   // the chunks that are held, the oldest first
	inOrder  span       // the bytes that were last read without a gap
	ahead    int        // how many chunks are read ahead
}

// getter gets a part by its key.
type getter func(ctx context.Context, key string) (node.Value, error)

// span is the bytes from one offset up to another.
type span struct{ from, to int64 }

// fetch is a chunk that is held, or on its way.
type fetch struct {
	chunk
	done chan struct{} // closed when data and err are set
	data []byte
	err  error

	// The memory is released with the last holder: the window, the goroutine that gets the chunk,
	// or a Write. The Object's lock guards holders.
	memory  *transport.ChunkMemory // nil if the chunk does not count
	holders int
}

func open(ctx context.Context, get getter, key string) (*Object, error) {
	ctx = cmp.Or(ctx, context.Background())
	v, err := get(ctx, infoKey(key))
	if err != nil {
		return nil, err
	}
	r, err := decodeRecord(v.Data)
	if err != nil {
		return nil, err
	}
	o := &Object{key: key, get: get, info: r.Info, ttl: v.TTL, age: max(0, r.life-v.TTL), record: r, ahead: 1}
	o.ctx, o.cancel = context.WithCancelCause(ctx)
	return o, nil
}

// Info returns the metadata of the version that the Object reads.
func (o *Object) Info() Info { return o.info }

// Close releases the buffered chunks. Later reads fail with [io/fs.ErrClosed]. It always returns
// nil.
func (o *Object) Close() error {
	o.mu.Lock()
	o.cancel(fs.ErrClosed)
	o.dropLocked(everyFetch)
	o.mu.Unlock()
	o.running.Wait()
	if o.download != nil {
		o.download.end(nil)
	}
	return nil
}

// Seek implements [io.Seeker].
func (o *Object) Seek(offset int64, whence int) (int64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	base, ok := map[int]int64{io.SeekStart: 0, io.SeekCurrent: o.position, io.SeekEnd: o.info.Size}[whence]
	if !ok || base+offset < 0 {
		return 0, fmt.Errorf("objects: seek: %w", fs.ErrInvalid)
	}
	o.position = base + offset
	return o.position, nil
}

// advance moves the position of Read, and returns it.
func (o *Object) advance(n int64) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.position += n
	return o.position
}

// Read implements [io.Reader].
func (o *Object) Read(p []byte) (int, error) {
	n, err := o.ReadAt(p, o.advance(0))
	if o.advance(int64(n)); n > 0 && err == io.EOF { //nolint:errorlint // an origin's failure may wrap it
		err = nil
	}
	return n, err
}

// ReadAt implements [io.ReaderAt].
func (o *Object) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset < 0 {
		return 0, fmt.Errorf("objects: read at %d: %w", offset, fs.ErrInvalid)
	}
	want := o.within(offset, int64(len(p)))
	horizon := o.horizon(want)
	for err = context.Cause(o.ctx); err == nil && offset < want.to; {
		var f *fetch
		if f, err = o.await(offset, horizon); err == nil {
			n += copy(p[n:], f.data[offset-f.offset:])
			offset = f.offset + int64(len(f.data))
		}
	}
	if o.download.countRead(n, err); err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

// WriteTo implements [io.WriterTo]. It writes the chunks without copying them.
func (o *Object) WriteTo(w io.Writer) (int64, error) {
	to := &countingWriter{to: w, download: o.download}
	n, err := o.writeNext(to, o.info.Size)
	if to.err == nil { // an error of w is no failure of the download
		o.download.countRead(0, err)
	}
	return n, err
}

// writeNext writes up to length bytes from the position of Read on. It gets no chunk behind them.
func (o *Object) writeNext(w io.Writer, length int64) (written int64, err error) {
	want := o.within(o.advance(0), length)
	// If the first chunk cannot be had, a reply must not have begun with the head.
	if behindHead := max(want.from, int64(len(o.currentRecord().head))); behindHead < want.to {
		if _, err := o.await(behindHead, want.to); err != nil {
			return 0, err
		}
	}
	for err = context.Cause(o.ctx); err == nil && want.from+written < want.to; {
		var n int
		n, err = o.writeSome(w, span{want.from + written, want.to})
		written += int64(n)
	}
	o.advance(written)
	return written, err
}

func (o *Object) currentRecord() *record {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record
}

// within returns those of some bytes that the object has.
func (o *Object) within(offset, length int64) span {
	offset = min(offset, o.info.Size)
	return span{offset, offset + min(length, o.info.Size-offset)}
}

// horizon notes a read, and returns up to which offset chunks may be got for it. That is beyond its
// end only if a chunk's worth was read in order before it.
func (o *Object) horizon(read span) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if read.from != o.inOrder.to {
		o.inOrder.from = read.from
	}
	if o.inOrder.to = read.to; read.from-o.inOrder.from < o.record.chunkBytes {
		return read.to
	}
	return o.info.Size
}

// maxRenewals is how often a reader turns to a newer Info for one chunk.
const maxRenewals = 2

// await returns the fetch that has an offset, once it has succeeded.
func (o *Object) await(offset, horizon int64) (*fetch, error) {
	for renewals := 0; ; renewals++ {
		f := o.fetchAt(offset, horizon)
		if <-f.done; f.err == nil {
			return f, nil
		}
		if err := o.renew(f); err != nil || renewals == maxRenewals {
			return nil, cmp.Or(context.Cause(o.ctx), err, f.err)
		}
	}
}

// renew looks at the current Info after a fetch has failed. It returns nil if the same content
// has other chunks now, as after a delivered one was lost.
func (o *Object) renew(failed *fetch) error {
	var current *record
	v, err := o.get(o.ctx, infoKey(o.key))
	if err == nil {
		current, err = decodeRecord(v.Data)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dropLocked(everyFetch) // a later read tries again
	switch {
	case errors.Is(err, node.ErrNotFound):
		return ErrChanged
	case err != nil:
		return failed.err
	case current.Version != o.info.Version || current.Size != o.info.Size || current.sum != o.record.sum && current.Version == "":
		return ErrChanged
	case current.leadsTo(failed.source) || !current.hasContentOf(o.record):
		return failed.err
	}
	o.record = current
	return nil
}

// fetchAt returns the fetch that has an offset, and starts those of the next chunks before the
// horizon. A reader that has to wait gets more chunks ahead, and a slow one fewer.
func (o *Object) fetchAt(offset, horizon int64) *fetch {
	o.mu.Lock()
	defer o.mu.Unlock()
	if head := o.record.head; offset < int64(len(head)) {
		return endedFetch(head, nil)
	}
	if err := context.Cause(o.ctx); err != nil {
		return endedFetch(nil, err)
	}
	if o.limit != nil {
		o.limit.usedAt = time.Now()
	}
	// A fetch that was ahead may have failed long ago, and the origin may work again.
	c := o.record.chunkAt(offset)
	o.dropLocked(func(held *fetch) bool { return held.chunk == c && held.isWorthRepeating() })
	f := o.startLocked(c, false)
	if offset == f.offset {
		o.dropLocked(func(held *fetch) bool { return held.end() == offset })
		select {
		case <-f.done:
			o.ahead = max(o.ahead-1, 1)
		default:
			o.ahead = min(o.ahead+1, maxAhead)
		}
	}
	for i, next := 0, f; i < o.ahead && next != nil && next.end() < horizon; i++ {
		next = o.startLocked(o.record.chunkAt(next.end()), true)
	}
	return f
}

func (f *fetch) end() int64 { return f.offset + int64(f.length) }

// isWorthRepeating reports whether a fetch has failed for a reason that may pass.
func (f *fetch) isWorthRepeating() bool {
	select {
	case <-f.done:
		return f.err != nil && !errors.Is(f.err, ErrChanged)
	default:
		return false
	}
}

func endedFetch(data []byte, err error) *fetch {
	f := &fetch{done: make(chan struct{}), data: data, err: err}
	close(f.done)
	return f
}

// startLocked returns the fetch of a chunk, and starts it unless it is held. For a chunk that is
// read ahead, it returns nil if there is no memory to spare.
func (o *Object) startLocked(c chunk, isAhead bool) *fetch {
	if i := slices.IndexFunc(o.window, func(f *fetch) bool { return f.chunk == c }); i >= 0 {
		return o.window[i]
	}
	var memory *transport.ChunkMemory
	if o.limit != nil {
		memory = transport.NewChunkMemory(o.ctx, c.key(o.key), c.length)
	}
	if isAhead && !memory.TryReserve() {
		return nil
	}
	if len(o.window) > maxAhead {
		o.window[0].releaseLocked()
		o.window = slices.Delete(o.window, 0, 1)
	}
	f := &fetch{chunk: c, done: make(chan struct{}), memory: memory, holders: 2}
	o.window = append(o.window, f)
	o.running.Go(func() {
		defer close(f.done)
		defer o.release(f)
		if !isAhead {
			f.err = memory.Reserve(o.ctx)
		}
		if f.err == nil {
			f.data, f.err = o.getChunk(c, memory)
		}
	})
	return f
}

// getChunk gets a chunk whose memory is reserved.
func (o *Object) getChunk(c chunk, memory *transport.ChunkMemory) ([]byte, error) {
	v, err := o.get(o.ctx, c.key(o.key))
	if err != nil || len(v.Data) != c.length {
		memory.Release()
		return nil, cmp.Or(err, errNoRecord)
	}
	if memory != nil {
		memory.Fill(v.Data)
		o.watch()
	}
	return v.Data, nil
}

// dropLocked removes the fetches that match from the window.
func (o *Object) dropLocked(matches func(*fetch) bool) {
	o.window = slices.DeleteFunc(o.window, func(f *fetch) bool {
		drop := matches(f)
		if drop {
			f.releaseLocked()
		}
		return drop
	})
}

func everyFetch(*fetch) bool { return true }

// release removes one holder of a fetch.
func (o *Object) release(f *fetch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f.releaseLocked()
}

func (f *fetch) releaseLocked() {
	if f.holders--; f.holders == 0 {
		f.memory.Release()
	}
}
