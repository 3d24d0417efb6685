package limits_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
)

const (
	chunkBytes = 1 << 20
	budget     = 24 * chunkBytes
)

func TestDownloadsLeaveHalfOfTheBudgetToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := limits.NewTransit(budget)
		ctx := b.WithDownload(t.Context(), "files")
		for i := range 100 {
			go func() {
				if c := limits.NewChunk(ctx, strconv.Itoa(i), chunkBytes); c.Reserve(ctx) == nil {
					c.Fill(make([]byte, 1))
				}
			}()
		}
		if time.Sleep(time.Minute); b.Used() != budget/2 {
			t.Errorf("downloads hold %d of %d bytes", b.Used(), budget)
		}
		atOnce, cancel := context.WithCancel(t.Context())
		cancel()
		for i := range budget / 2 / chunkBytes {
			r := limits.Reservation{Side: limits.SideOf(i%2 == 0)}
			if _, err := b.Reserve(atOnce, r, limits.ExactSize(chunkBytes)); err != nil {
				t.Errorf("request %d: %v", i, err)
			}
		}
	})
}

func TestDownloadsOfOneValueCountItOnce(t *testing.T) {
	b, value := limits.NewTransit(budget), make([]byte, chunkBytes)
	var all []*limits.Chunk
	for range 100 {
		c := limits.NewChunk(b.WithDownload(t.Context(), "files"), "a", chunkBytes)
		if !c.TryReserve() {
			t.Fatalf("no memory to spare with %d bytes in use", b.Used())
		}
		c.Fill(value)
		all = append(all, c)
	}
	held := b.Used()
	for _, c := range all {
		c.Release()
	}
	if held != chunkBytes || b.Used() != 0 {
		t.Errorf("they held %d bytes, and have left %d", held, b.Used())
	}
}
