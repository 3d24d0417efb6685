package objects_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestAnObjectReadsAndSeeksLikeAFile(t *testing.T) {
	var b bucket
	g := alone(t, b.config())
	for i, size := range []int{0, 1, chunk - 1, chunk, chunk + 1, 7*chunk + 3} {
		key := string(rune('a' + i))
		data := b.put(key, "1", content(byte(i), size))
		if err := iotest.TestReader(open(t, g, key), data); err != nil {
			t.Errorf("%d bytes: %v", size, err)
		}
		var copied bytes.Buffer
		if n, err := open(t, g, key).WriteTo(&copied); err != nil || n != int64(size) || !bytes.Equal(copied.Bytes(), data) {
			t.Errorf("WriteTo of %d bytes: %d, %v", size, n, err)
		}
	}
}

func TestAReadLoadsOnlyItsChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		b.put("a", "1", content(1, 100*chunk))
		o := open(t, alone(t, b.config()), "a")
		o.ReadAt(make([]byte, 100), 50*chunk+10)
		o.ReadAt(make([]byte, 2*chunk), 10*chunk+1)
		synctest.Wait()
		b.wantAsked(t, 1, 4*chunk)
	})
}

func TestAReaderInOrderReadsAFewChunksAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := bucket{delay: time.Second}
		b.put("a", "1", content(1, 100*chunk))
		o, began := open(t, alone(t, b.config()), "a"), time.Now()
		if _, err := io.CopyN(io.Discard, iotest.OneByteReader(o), 40*chunk); err != nil || time.Since(began) > 20*time.Second {
			t.Errorf("40 chunks of a second each took %v: %v", time.Since(began), err)
		}
		time.Sleep(time.Minute)
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.bytes > 43*chunk {
			t.Errorf("%d bytes were loaded", b.bytes)
		}
	})
}

func TestReplacedObjectFailsAndReopensAsNew(t *testing.T) {
	var b bucket
	groups := groupOn(t, b.config(), nodetest.Start(t, 3)...)
	b.put("a", "1", content(1, 10*chunk))
	old := []*objects.Object{open(t, groups[0], "a"), open(t, groups[1], "a"), open(t, groups[2], "a")}
	fresh := b.put("a", "2", content(2, 10*chunk))
	for i, o := range old {
		if _, err := o.ReadAt(make([]byte, 10), int64(i)*chunk); !errors.Is(err, objects.ErrChanged) {
			t.Errorf("a read of the old version: %v", err)
		}
		wantContent(t, groups[(i+1)%3], "a", fresh)
	}
}

func TestReadsEndWithTheContextAndWithClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := bucket{delay: time.Second}
		b.put("a", "1", content(1, 10*chunk))
		g, began := alone(t, b.config()), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := readAll(ctx, g, "a"); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Millisecond {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		o := open(t, g, "a")
		time.AfterFunc(time.Millisecond, func() { o.Close() })
		if _, err := o.Read(make([]byte, 1)); !errors.Is(err, fs.ErrClosed) {
			t.Errorf("a read during Close: %v", err)
		}
		time.Sleep(time.Second)
	})
}

func TestAFailureWhileReadingAheadDoesNotFailALaterRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		data, cfg, recovery := b.put("a", "1", content(1, 10*chunk)), b.config(), time.Now().Add(time.Second)
		cfg.Read = func(ctx context.Context, key, version string, p []byte, offset int64) error {
			if offset >= 2*chunk && time.Now().Before(recovery) {
				return errors.New("the origin is down")
			}
			return b.read(ctx, key, version, p, offset)
		}
		o := open(t, alone(t, cfg), "a")
		for range 2 {
			if _, err := o.Read(make([]byte, chunk)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		if rest, err := io.ReadAll(o); err != nil || !bytes.Equal(rest, data[2*chunk:]) {
			t.Errorf("got %d bytes, %v; want the rest", len(rest), err)
		}
	})
}

func TestConcurrentReadsGetTheirBytesUntilClose(t *testing.T) {
	var b bucket
	data, g := b.put("a", "1", content(1, 50*chunk)), groupOn(t, b.config(), nodetest.Start(t, 3)...)[0]
	o := open(t, g, "a")
	var readers, begun sync.WaitGroup
	for i := range 8 {
		begun.Add(1)
		readers.Go(func() {
			note := sync.OnceFunc(begun.Done)
			defer note()
			for p, reads := make([]byte, 700), 0; ; reads++ {
				offset := (i*6*chunk + reads*len(p)) % (len(data) - len(p))
				n, err := o.ReadAt(p, int64(offset))
				if !bytes.Equal(p[:n], data[offset:offset+n]) || err != nil && !errors.Is(err, fs.ErrClosed) {
					t.Errorf("at %d: %d bytes, %v", offset, n, err)
				}
				if err != nil {
					return
				}
				if reads == 20 {
					note()
				}
			}
		})
	}
	begun.Wait()
	o.Close()
	readers.Wait()
}
