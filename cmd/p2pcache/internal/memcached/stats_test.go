package memcached_test

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

// written is a cache that has counted some writes.
type written struct{ *cache }

func (written) Stats() node.GroupStats {
	return node.GroupStats{
		Writes: 9, WriteErrors: 2, Revocations: 11, LeaseWaits: 3,
		WriteSeconds: node.Histogram{Count: 9, Sum: 4 * time.Millisecond},
	}
}

func TestStatsReportsWrites(t *testing.T) {
	p, stop := startPiped(memcached.Config{Cache: written{newCache()}})
	defer stop()
	c := p.dial(t)
	defer c.Close()
	if _, err := io.WriteString(c, "stats\r\nquit\r\n"); err != nil {
		t.Fatal(err)
	}
	const want = "STAT writes 9\r\nSTAT write_errors 2\r\nSTAT write_time_us 4000\r\n" +
		"STAT revocations 11\r\nSTAT lease_waits 3\r\nEND\r\n"
	if got, err := io.ReadAll(c.replies); err != nil || !strings.HasSuffix(string(got), want) {
		t.Errorf("got %q, %v; want at the end %q", got, err, want)
	}
}

func TestRepliesToPipelinedStatsDoNotPileUp(t *testing.T) {
	for _, sent := range []string{
		strings.Repeat("stats\r\n", 2000) + "quit\r\n",
		strings.Repeat(packet{op: opStat}.String(), 600) + packet{op: opQuit}.String(),
	} {
		p, stop := startPiped(memcached.Config{})
		c := p.dial(t)
		go io.WriteString(c, sent)
		if bytes, writes := int64(len(readAll(c))), p.writes.Load(); bytes < 512<<10 || bytes > writes*(128<<10) {
			t.Errorf("%d bytes came in %d writes, want at most 128 KiB in each", bytes, writes)
		}
		stop()
	}
}

func TestStatsSupportsCommonSubcommands(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	for _, step := range [][2]string{
		{"get a b", "END"}, {"stats", "STAT get_misses 2\r\n"}, {"stats reset", "RESET"}, {"stats", "STAT get_misses 0\r\n"},
		{"stats settings", "STAT maxbytes 67108864\r\n"}, {"stats items", "END"}, {"stats slabs", "END"},
		{"stats cachedump 1 0", "END"}, {"lru_crawler metadump all", "END"}, {"stats nonsense", "ERROR"},
	} {
		if got := c.ask(step[0]); !strings.Contains(got, step[1]) {
			t.Errorf("%q was answered with %q, want %q in it", step[0], got, step[1])
		}
	}
}
