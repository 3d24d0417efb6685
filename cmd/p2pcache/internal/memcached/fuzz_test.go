package memcached_test

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

// FuzzConversation sends the same bytes at once and in pieces. The replies must be the same, except
// that an unknown line which arrives together with a key or value ends the connection.
func FuzzConversation(f *testing.F) {
	for line := range strings.Lines(conversation) {
		send, _, _ := strings.Cut(strings.TrimPrefix(line, "!"), " -> ")
		f.Add(strings.ReplaceAll(send, " | ", "\r\n") + "\r\n")
	}
	f.Add("set a 0 0 3\r\nabc\r\nincr a 1\r\nset a 0 0 20000\r\n" + strings.Repeat("x", 20_000) + "\r\nget a a\r\n")
	f.Fuzz(func(t *testing.T, sent string) {
		if strings.Contains(sent, "stats") { // tells the time and the memory
			return
		}
		compare(t, sent+"\r\nquit\r\n")
	})
}

// FuzzBinaryConversation is FuzzConversation for the binary protocol.
func FuzzBinaryConversation(f *testing.F) {
	all := ""
	for _, request := range binaryConversation {
		request.value = request.value[:min(len(request.value), 100)]
		f.Add(request.String()[1:])
		all += request.String()
	}
	f.Add(all[1:])
	f.Add(login("\x00a\x00the token").String()[1:])
	f.Fuzz(func(t *testing.T, sent string) {
		if sent = "\x80" + sent; !strings.Contains(sent, "\x80\x10\x00\x00") { // stat without a subject
			compare(t, sent)
		}
	})
}

func compare(t *testing.T, sent string) {
	whole := converse(t, strings.NewReader(sent))
	pieces := converse(t, iotest.OneByteReader(strings.NewReader(sent)))
	hasEndedAtTail := sent[0] != 0x80 && strings.HasPrefix(pieces, whole+"ERROR\r\n")
	if pieces != whole && !hasEndedAtTail {
		t.Errorf("at once: %q\nin pieces: %q", whole, pieces)
	}
}

// converse sends what it reads to a new server, and returns all replies.
func converse(t *testing.T, sent io.Reader) (replies string) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{Cache: newCacheWithCASByKey(), MaxValueBytes: 1 << 16, Tokens: []string{"the token"}})
		defer stop()
		c := p.dial(t)
		go func() {
			_, _ = io.Copy(c, sent) // fails if the server has ended the connection
			synctest.Wait()
			c.Close() // a value may be longer than all that was sent
		}()
		text, _ := io.ReadAll(c.replies)
		replies = string(text)
	})
	return replies
}
