package memcached_test

import (
	"context"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

// The commands of memcached's doc/protocol.txt, with their replies.
var (
	workingCommands = [][2]string{
		{"set a 0 0 1\r\n1", "STORED"}, {"gets a", "VALUE a 0 1 1\r\n1\r\nEND"}, {"gats 0 a", "VALUE a 0 1 1\r\n1\r\nEND"},
		{"cas a 0 0 1 1\r\n2", "STORED"}, {"add a 0 0 1\r\n3", "NOT_STORED"}, {"replace a 0 0 1\r\n4", "STORED"},
		{"append a 0 0 1\r\n5", "STORED"}, {"prepend a 0 0 1\r\n6", "STORED"}, {"incr a 2", "647"}, {"decr a 1", "646"},
		{"get a", "VALUE a 0 3\r\n646\r\nEND"}, {"gat 0 a", "VALUE a 0 3\r\n646\r\nEND"}, {"touch a 0", "TOUCHED"},
		{"delete a", "DELETED"}, {"ms a 1\r\n1", "HD"}, {"ma a", "HD"}, {"mg a v", "VA 1\r\n2"}, {"md a", "HD"},
		{"me a", "EN"}, {"flush_all", "OK"}, {"version", "VERSION 1.6.18"}, {"stats reset", "RESET"},
	}
	emptyCommands = [][2]string{
		{"verbosity 1", "OK"}, {"lru_crawler metadump all", "END"}, {"lru_crawler mgdump all", "EN"},
		{"stats items", "END"}, {"stats slabs", "END"}, {"stats sizes", "END"}, {"stats conns", "END"},
		{"stats sizes_enable", "STAT sizes_status disabled\r\nEND"}, {"stats sizes_disable", "STAT sizes_status disabled\r\nEND"},
	}
	refusedCommands = []string{
		"slabs reassign 1 2", "slabs automove 1", "lru tune 10 25 0.1 2.0", "lru mode flat", "lru temp_ttl 60",
		"lru_crawler enable", "lru_crawler disable", "lru_crawler sleep 100", "lru_crawler tocrawl 10", "lru_crawler crawl all",
		"watch", "watch fetchers mutations", "cache_memlimit 100", "shutdown", "shutdown graceful", "misbehave", "extstore item_size 512",
	}
)

func TestEachCommandOfTheProtocolWorksOrIsInTheManual(t *testing.T) {
	manual, err := os.ReadFile("../../../../docs/memcached.md")
	if err != nil {
		t.Fatal(err)
	}
	_, addr := start(t, memcached.Config{})
	c := dial(t, addr)
	wantReply := func(command, want string) {
		if got := c.ask(command); got != want { // ask also checks mn
			t.Errorf("%q was answered with %q, want %q", command, got, want)
		}
	}
	wantListed := func(command string) {
		if name := strings.Fields(command)[0]; !strings.Contains(string(manual), "`"+name) {
			t.Errorf("the manual does not list %s", name)
		}
	}
	for _, command := range workingCommands {
		wantReply(command[0], command[1]+"\r\n")
	}
	for _, command := range emptyCommands {
		wantReply(command[0], command[1]+"\r\n")
		wantListed(command[0])
	}
	for _, command := range refusedCommands {
		wantReply(command, "CLIENT_ERROR not supported: use p2pcache's flags or configuration file instead\r\n")
		wantReply(command+" noreply", "")
		wantListed(command)
	}
	for _, command := range []string{"stats", "stats settings"} {
		if got := c.ask(command); !strings.HasPrefix(got, "STAT ") || !strings.HasSuffix(got, "END\r\n") {
			t.Errorf("%s was answered with %q", command, got)
		}
	}
	if c.wants("quit\r\n", ""); readAll(c) != "" {
		t.Error("quit was answered")
	}
}

func TestRefusalsAreLoggedAtALimitedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := memcached.New(memcached.Config{Cache: newCache(), MaxConns: 1, MaxValueBytes: 4, Log: zerolog.New(zerolog.SyncWriter(&log))})
		p := &pipes{accepted: make(chan net.Conn), closed: make(chan struct{})}
		go s.Serve(p)
		for range 2 {
			for range 20 {
				p.dial(t).wants(setOf("a", "large"), "SERVER_ERROR object too large for cache\r\n")
				synctest.Wait()
			}
			time.Sleep(time.Minute)
		}
		s.Shutdown(context.Background())
		for _, line := range []string{"too many connections", "value: too large"} {
			if n := strings.Count(log.String(), line); n != 2 {
				t.Errorf("%d lines with %q, want 2:\n%s", n, line, &log)
			}
		}
	})
}
