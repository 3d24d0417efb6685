package filter_test

import (
	"bytes"
	"compress/lzw"
	"errors"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/gossiptest"
)

const (
	label = gossiptest.Label

	// vast is the length of a stream that takes too much memory.
	vast = 16 << 20
)

// key returns an AES key that differs for each n.
func key(n byte) []byte { return bytes.Repeat([]byte{n}, 32) }

// newFilter returns the filter of a member with those keys, or none.
func newFilter(maxMembers int, keys ...[]byte) *filter.Filter {
	k := new(filter.Keys)
	if len(keys) > 0 {
		k.Set(keys)
	}
	return filter.New("p2pcache", k, maxMembers)
}

// source is a filter.Source that records the calls of its methods.
type source struct {
	io.Reader
	calls []string
}

func (s *source) Reserve(int) { s.calls = append(s.calls, "reserve") }

func (s *source) Recognised() error {
	s.calls = append(s.calls, "recognised")
	return nil
}

func (s *source) Accepted(authenticated bool) error {
	s.calls = append(s.calls, map[bool]string{true: "authenticated", false: "accepted"}[authenticated])
	return nil
}

// incoming checks an incoming stream.
func incoming(f *filter.Filter, r io.Reader) (io.Reader, error) {
	return f.Stream(&source{Reader: r}, true)
}

// compressed returns a message that has size bytes after decompression.
func compressed(t testing.TB, size int) []byte {
	t.Helper()
	var b bytes.Buffer
	w := lzw.NewWriter(&b, lzw.LSB, 8)
	if _, err := w.Write(make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return gossiptest.Message(t, 9, map[string]any{"Algo": 0, "Buf": b.Bytes()})
}

func TestForeignPacketsAreRejected(t *testing.T) {
	ping := gossiptest.Message(t, 0, map[string]any{"SeqNo": 1, "Node": "a"})
	sealed := append([]byte{1}, make([]byte, 60)...)
	open, keyed := newFilter(10), newFilter(10, key(1))
	for name, test := range map[string]struct {
		filter *filter.Filter
		packet []byte
		says   string // empty if it passes
	}{
		"a ping":                        {open, ping, ""},
		"several messages":              {open, gossiptest.Compound(ping, []byte("\x08news"), ping), ""},
		"a checksum before":             {open, append([]byte{12, 0, 0, 0, 0}, ping...), ""},
		"nothing":                       {open, nil, "empty"},
		"of no type":                    {open, []byte{99}, "message type 99"},
		"of a stream's type":            {open, gossiptest.PushPull(t, 1, 0), "message type 6"},
		"compressed":                    {open, compressed(t, 1<<20), "compressed"},
		"compressed beside others":      {open, gossiptest.Compound(ping, compressed(t, 9)), "compressed"},
		"compressed after a checksum":   {open, append([]byte{12, 0, 0, 0, 0}, compressed(t, 9)...), "compressed"},
		"several in several":            {open, gossiptest.Compound(gossiptest.Compound(ping)), "message type 7"},
		"fewer than it says":            {open, []byte{7, 3, 0, 1}, "malformed"},
		"shorter than it says":          {open, []byte{7, 1, 0, 9, 0}, "malformed"},
		"no map":                        {open, []byte{0, 1, 2}, "malformed"},
		"encrypted, and there's no key": {open, sealed, "malformed"},
		"of another key":                {keyed, sealed, "cannot decrypt"},
		"not encrypted":                 {keyed, ping, "not encrypted"},
	} {
		err := test.filter.Packet(append([]byte(label), test.packet...))
		if test.says == "" && err != nil || test.says != "" && (err == nil || !strings.Contains(err.Error(), test.says)) {
			t.Errorf("%s: %v, want it to say %q", name, err, test.says)
		}
	}
	for name, packet := range map[string]string{"another": "\xf4\x05other", "none": "", "cut": "\xf4\x09", "empty": "\xf4\x00"} {
		if err := open.Packet(append([]byte(packet), ping...)); err == nil && name != "cut" {
			t.Errorf("label %s: it passes", name)
		}
	}
}

func TestForeignStreamsAreRejected(t *testing.T) {
	open, keyed := newFilter(10), newFilter(10, key(1))
	sealed := []byte{10, 0, 0, 0, 61, 1}
	for name, test := range map[string]struct {
		filter *filter.Filter
		stream string
		says   string // empty if it passes
	}{
		"an exchange":           {open, label + string(gossiptest.PushPull(t, 20, 1<<20)) + "and so on", ""},
		"a ping":                {open, label + "\x00...", ""},
		"too many members":      {open, label + string(gossiptest.PushPull(t, 21, 0)), "member count: 21"},
		"fewer than no members": {open, label + string(gossiptest.PushPull(t, -1, 0)), "member count: -1"},
		"too much news":         {open, label + string(gossiptest.PushPull(t, 1, 1<<22)), "excessive size"},
		"compressed":            {open, label + string(compressed(t, 9)), "compressed"},
		"a message of our own":  {open, label + "\x08...", "message type 8"},
		"no map":                {open, label + "\x06\xc1", "malformed"},
		"no label":              {open, "\x00", "not the p2pcache gossip"},
		"another label":         {open, "\xf4\x01x\x00", `cluster name "x"`},
		"encrypted":             {open, label + "\x0a", "no secret"},
		"not encrypted":         {keyed, label + "\x00", "not encrypted"},
		"of another key":        {keyed, label + string(sealed) + strings.Repeat("x", 60), "cannot decrypt"},
		"encrypted and vast":    {keyed, label + "\x0a\xff\xff\xff\xff", "too large"},
	} {
		r, err := incoming(test.filter, strings.NewReader(test.stream))
		if test.says != "" {
			if err == nil || !strings.Contains(err.Error(), test.says) {
				t.Errorf("%s: %v, want it to say %q", name, err, test.says)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got, err := io.ReadAll(r); err != nil || string(got) != test.stream {
			t.Errorf("%s: comes through as %q, %v", name, got, err)
		}
	}
}

// AES-GCM authenticates a stream only at its end. Not all of a stranger's stream may be read until
// then.
func TestForeignStreamIsRejectedByFirstBytes(t *testing.T) {
	f := newFilter(1<<14, key(1))
	var taken bytes.Buffer
	_, err := incoming(f, io.TeeReader(io.MultiReader(bytes.NewReader(gossiptest.EncryptedHead(vast)), bytes.NewReader([]byte{1}), zeros{}), &taken))
	if err == nil || !strings.Contains(err.Error(), "cannot decrypt") || taken.Len() > 64 {
		t.Errorf("%d bytes are taken in, then %v", taken.Len(), err)
	}
}

// The fields of a message can come in any order, as they do here.
func TestEncryptedStreamsOfMembersPass(t *testing.T) {
	f := newFilter(10, key(1))
	for name, message := range map[string][]byte{
		"an exchange":       gossiptest.PushPull(t, 3, 5),
		"a ping":            gossiptest.Message(t, 0, map[string]any{"SeqNo": 1, "Node": "a", "SourceAddr": "abcd", "SourcePort": 7946, "SourceNode": "b"}),
		"an answer to it":   gossiptest.Message(t, 2, map[string]any{"SeqNo": 1, "Payload": nil}),
		"word of an error":  gossiptest.Message(t, 13, map[string]any{"Error": "too busy"}),
		"a vast exchange":   append(gossiptest.PushPull(t, 3, 5), make([]byte, 4<<10)...),
		"an empty exchange": gossiptest.PushPull(t, 0, 0),
	} {
		for range 20 {
			stream := gossiptest.EncryptedStream(t, key(1), message, 0)
			r, err := incoming(f, bytes.NewReader(stream))
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, stream) {
				t.Errorf("%s: %d of %d bytes come through, %v", name, len(got), len(stream), err)
			}
		}
	}
}

func TestAStreamPassesUpToItsLimit(t *testing.T) {
	f := newFilter(10)
	endless := io.MultiReader(strings.NewReader(label+string(gossiptest.PushPull(t, 20, 0))), zeros{})
	r, err := incoming(f, endless)
	if err != nil {
		t.Fatal(err)
	}
	if n, err := io.Copy(io.Discard, r); err != nil || n > 10<<10+2<<20 {
		t.Errorf("%d bytes came through, %v", n, err)
	}
}

// A member whose connection fails has sent nothing wrong, and must not count as a stranger.
func TestAStreamThatFailsIsNotMalformed(t *testing.T) {
	stream := gossiptest.PushPull(t, 3, 0)
	for length := range len(stream) {
		failing := io.MultiReader(bytes.NewReader(stream[:length]), iotest.ErrReader(os.ErrDeadlineExceeded))
		if _, err := newFilter(10).Stream(&source{Reader: failing}, false); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("a timeout after %d of %d bytes: %v", length, len(stream), err)
		}
	}
}

// Package membership relies on these calls to limit the number and the memory of streams.
func TestSourceIsNotifiedOfProgress(t *testing.T) {
	head := gossiptest.PushPull(t, 3, 5)
	for name, test := range map[string]struct {
		f      *filter.Filter
		stream []byte
		want   []string
	}{
		"without a key":      {newFilter(10), append([]byte(label), head...), []string{"reserve", "accepted"}},
		"encrypted":          {newFilter(10, key(1)), gossiptest.EncryptedStream(t, key(1), head, 0), []string{"recognised", "reserve", "authenticated"}},
		"cut off":            {newFilter(10, key(1)), gossiptest.EncryptedStream(t, key(1), head, 1), []string{"recognised"}},
		"with a foreign key": {newFilter(10, key(1)), gossiptest.EncryptedStream(t, key(2), head, 0), nil},
	} {
		src := &source{Reader: bytes.NewReader(test.stream)}
		_, err := test.f.Stream(src, true)
		if accepted := len(test.want) > 1; accepted != (err == nil) || !slices.Equal(src.calls, test.want) {
			t.Errorf("%s: %v after %q, want %q", name, err, src.calls, test.want)
		}
	}
}

func TestNonMemberlistStreams(t *testing.T) {
	f := newFilter(10)
	if _, err := incoming(f, bytes.NewReader(f.TunnelHead())); !errors.Is(err, filter.ErrTunnel) {
		t.Errorf("a tunnel: %v", err)
	}
	for name, answer := range map[string]string{"HTTP": "HTTP/1.1 400 Bad Request", "HTTPS": "\x15\x03\x01"} {
		if _, err := f.Stream(&source{Reader: strings.NewReader(answer)}, false); !errors.Is(err, filter.ErrHTTP) {
			t.Errorf("an answer in %s: %v", name, err)
		}
	}
	if _, err := f.Stream(&source{Reader: bytes.NewReader(gossiptest.PushPull(t, 3, 5))}, false); err != nil {
		t.Errorf("an answer in gossip: %v", err)
	}
}

func TestKeysCanChange(t *testing.T) {
	var keys filter.Keys
	f := filter.New("p2pcache", &keys, 10)
	stream := gossiptest.EncryptedStream(t, key(2), gossiptest.PushPull(t, 3, 5), 0)
	for _, step := range []struct {
		keys   [][]byte
		passes bool
	}{{[][]byte{key(1)}, false}, {[][]byte{key(1), key(2)}, true}, {[][]byte{key(2)}, true}, {[][]byte{key(3)}, false}} {
		keys.Set(step.keys)
		if _, err := incoming(f, bytes.NewReader(stream)); !f.HasKeys() || (err == nil) != step.passes {
			t.Errorf("with %d keys, the first of %d: %v", len(step.keys), step.keys[0][0], err)
		}
	}
}

func TestALimitAllowsAFixedNumberEachSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := filter.NewLimiter()
		for range 3 {
			allowed := 0
			for range 1000 {
				if l.Allow() {
					allowed++
				}
			}
			if allowed != 256 {
				t.Errorf("%d events are allowed in a second, want 256", allowed)
			}
			time.Sleep(time.Second)
		}
	})
}

// zeros is an endless stream.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) { return len(b), nil }

func FuzzFilter(f *testing.F) {
	f.Add([]byte(label + "\x00\x81\xa5SeqNo\x01"))
	f.Add([]byte(label + "\x07\x01\x00\x01\x08"))
	f.Add([]byte(label + "\x06\x83\xa5Nodes\x01"))
	f.Add([]byte(label + "\x0a\x00\x00\x00\x40\x01"))
	filters := []*filter.Filter{newFilter(4), newFilter(4, key(1))}
	f.Fuzz(func(t *testing.T, b []byte) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for _, each := range filters {
			_ = each.Packet(bytes.Clone(b))
			if r, err := incoming(each, bytes.NewReader(b)); err == nil {
				if got, _ := io.ReadAll(r); !bytes.Equal(got, b) {
					t.Errorf("%q came through as %q", b, got)
				}
			}
		}
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > 8<<20 {
			t.Errorf("%d bytes were taken for %d", took, len(b))
		}
	})
}

func BenchmarkPacket(b *testing.B) {
	ping := append([]byte(label), gossiptest.Message(b, 0, map[string]any{"SeqNo": 1, "Node": "a"})...)
	f := newFilter(10)
	b.ReportAllocs()
	for b.Loop() {
		if err := f.Packet(ping); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkRefusedPacket(b *testing.B) {
	packet := append([]byte(label), 1)
	packet = append(packet, bytes.Repeat([]byte("stranger"), 170)...)
	f := newFilter(10, key(1))
	b.ReportAllocs()
	for b.Loop() {
		packet[len(label)+1]++ // a new nonce
		if err := f.Packet(packet); err == nil {
			b.Fatal("it passes")
		}
	}
}
