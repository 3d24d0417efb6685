package memcached_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

func TestAFinishedReplyDoesNotWaitForLaterCommands(t *testing.T) {
	for later, reply := range map[string]string{
		"incr b 1\r\n":             "NOT_FOUND\r\n",
		"get b\r\n":                "END\r\n",
		"get b c\r\n":              "END\r\n",
		"delete b\r\ndelete c\r\n": "NOT_FOUND\r\nNOT_FOUND\r\n",
		"set b 0 0 1\r\nx\r\nset c 0 0 1\r\nx\r\n": "STORED\r\nSTORED\r\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			p, stop := startPiped(memcached.Config{Cache: distant{newCache()}, MaxValueBytes: 100})
			defer stop()
			client, began := p.dial(t), time.Now()
			go io.WriteString(client, "add a 0 0 1\r\nx\r\n"+later)
			client.wants("", "STORED\r\n")
			if took := time.Since(began); took > time.Second+10*time.Millisecond {
				t.Errorf("the reply before %q came after %v, and its command took 1 s", later, took)
			}
			client.wants("", reply)
		})
	}
}

// nearby is a cache whose updates take a millisecond.
type nearby struct{ *cache }

func (c nearby) Update(ctx context.Context, key string, u node.Update) (node.Item, error) {
	time.Sleep(time.Millisecond)
	return c.cache.Update(ctx, key, u)
}

func TestALongPipelineIsAnsweredSteadilyInFewWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commands = 1000
		p, stop := startPiped(memcached.Config{Cache: nearby{newCache()}})
		defer stop()
		client := p.dial(t)
		go io.WriteString(client, strings.Repeat("touch a 1\r\n", commands))
		for i := range commands {
			began := time.Now()
			client.wants("", "NOT_FOUND\r\n")
			if silence := time.Since(began); silence > 12*time.Millisecond {
				t.Fatalf("reply %d came after a silence of %v", i, silence)
			}
		}
		if writes := p.writes.Load(); writes > commands/9 {
			t.Errorf("%d writes for %d replies", writes, commands)
		}
	})
}
