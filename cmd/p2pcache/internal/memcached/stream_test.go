package memcached_test

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

// These tests use pipes, which have no buffer. A server that writes too early waits at once.

var longKey = strings.Repeat("k", 200)

func TestAClientMayWriteALongGetBeforeItReads(t *testing.T) {
	const keys = 10_000
	for command, cas := range map[string]string{"get": "", "gets": " 1", "gat 0": "", "gats 0": " 1"} {
		synctest.Test(t, func(t *testing.T) {
			p, stop := startPiped(memcached.Config{})
			defer stop()
			c := p.dial(t)
			c.wants(setOf(longKey, "x"), "STORED\r\n")
			c.wants(command+strings.Repeat(" "+longKey+"  missing", keys)+" \r\nmn\r\n",
				strings.Repeat("VALUE "+longKey+" 0 1"+cas+"\r\nx\r\n", keys)+"END\r\nMN\r\n")
		})
	}
}

func TestAGetMayBeLongerThanAllMemoryForLines(t *testing.T) {
	const keys = 20_000
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{MaxValueBytes: 1 << 20, MaxArriving: 1 << 20})
		defer stop()
		c, line := p.dial(t), "get"+strings.Repeat(" "+longKey, keys)+" a\r\n"
		c.wants(setOf("a", "x"), "STORED\r\n")
		c.wants(line, "VALUE a 0 1\r\nx\r\nEND\r\n")

		c.wants(setOf(longKey, "x"), "STORED\r\n")
		go io.WriteString(c, line)
		c.wants("", strings.Repeat("VALUE "+longKey+" 0 1\r\nx\r\n", keys)+"VALUE a 0 1\r\nx\r\nEND\r\n")

		if _, err := io.WriteString(c, line); err == nil {
			t.Error("the whole line was held for a client that does not read")
		}
		synctest.Wait()
		p.dial(t).wants(setOf("a", strings.Repeat("x", 1<<20)), "STORED\r\n") // the memory is back
	})
}

func TestAMistakeInALongGetKeepsTheConnectionInStep(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	c, keys := dial(t, addr), strings.Repeat(" flush_all", 5000)
	c.wants(setOf("a", "x"), "STORED\r\n")
	c.wants("get a"+keys+" "+longKey+longKey+keys+"\r\n", "VALUE a 0 1\r\nx\r\nCLIENT_ERROR bad command line format\r\n")
	c.wants("gat never"+keys+"\r\n", "CLIENT_ERROR invalid exptime argument\r\n")
	c.wants("get a\r\n", "VALUE a 0 1\r\nx\r\nEND\r\n")
}

func TestAGetMayEndAnywhereInTheBuffer(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	c.wants(setOf("abc", "x"), "STORED\r\n")
	for _, buffers := range []int{1, 2} {
		for less := range 16 {
			c.wants("get"+strings.Repeat(" ", buffers*16<<10-less)+"abc\r\n", "VALUE abc 0 1\r\nx\r\nEND\r\n")
		}
	}
}
