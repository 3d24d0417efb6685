package memcached_test

import (
	"encoding/binary"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
)

// The opcodes of the binary protocol.
const (
	opGet, opSet, opAdd, opReplace, opDelete, opIncr, opDecr      = 0x00, 0x01, 0x02, 0x03, 0x04, 0x05, 0x06
	opQuit, opFlush, opGetQ, opNoop, opVersion, opGetK, opGetKQ   = 0x07, 0x08, 0x09, 0x0a, 0x0b, 0x0c, 0x0d
	opAppend, opPrepend, opStat, opSetQ, opAddQ, opDeleteQ        = 0x0e, 0x0f, 0x10, 0x11, 0x12, 0x14
	opIncrQ, opAppendQ, opTouch, opGAT, opGATQ, opSASLs, opSASLIn = 0x15, 0x19, 0x1c, 0x1d, 0x1e, 0x20, 0x21
)

// packet is a request or a response of the binary protocol.
type packet struct {
	op                 byte
	status             uint16
	opaque             uint32
	cas                uint64
	extras, key, value string
}

// String returns the bytes of a request.
func (p packet) String() string {
	b := binary.BigEndian.AppendUint16([]byte{0x80, p.op}, uint16(len(p.key)))
	b = append(b, byte(len(p.extras)), 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(len(p.extras)+len(p.key)+len(p.value)))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, p.opaque), p.cas)
	return string(b) + p.extras + p.key + p.value
}

// words returns extras that consist of numbers of 32 bits.
func words(numbers ...uint32) string {
	b, _ := binary.Append(nil, binary.BigEndian, numbers)
	return string(b)
}

func (c *client) response() packet {
	c.t.Helper()
	var h [24]byte
	if _, err := io.ReadFull(c.replies, h[:]); err != nil || h[0] != 0x81 {
		c.t.Fatalf("the header of a response is %q: %v", h, err)
	}
	body := make([]byte, binary.BigEndian.Uint32(h[8:]))
	if _, err := io.ReadFull(c.replies, body); err != nil {
		c.t.Fatal(err)
	}
	key, value := int(h[4]), int(h[4])+int(binary.BigEndian.Uint16(h[2:]))
	return packet{
		op: h[1], status: binary.BigEndian.Uint16(h[6:]), opaque: binary.BigEndian.Uint32(h[12:]), cas: binary.BigEndian.Uint64(h[16:]),
		extras: string(body[:key]), key: string(body[key:value]), value: string(body[value:]),
	}
}

// exchange sends a request and returns its responses. Their end is the response to a noop.
func (c *client) exchange(request packet) (responses []packet) {
	c.t.Helper()
	const last = 0xffffffff
	io.WriteString(c, request.String()+packet{op: opNoop, opaque: last}.String())
	for r := c.response(); r.opaque != last; r = c.response() {
		responses = append(responses, r)
	}
	return responses
}

// wantsEnd requires a response with a status, and then the end of the connection.
func (c *client) wantsEnd(request string, status uint16) {
	c.t.Helper()
	go io.WriteString(c, request)
	got := c.response()
	if _, err := c.replies.ReadByte(); got.status != status || err == nil {
		c.t.Errorf("%.80q was answered with %#v, then %v; want the status %#x and the end", request, got, err, status)
	}
}

// current stands for the CAS number in the last response that had one.
const current = 1 << 60

var binaryConversation = []packet{
	{op: opGet, key: "a"},
	{op: opGetK, key: "a"},
	{op: opGetQ, key: "a"},
	{op: opReplace, key: "a", extras: words(0, 0), value: "x"},
	{op: opAppend, key: "a", value: "x"},
	{op: opAppendQ, key: "a", value: "x"},
	{op: opSet, key: "a", extras: words(0, 0), value: "x", cas: 99},
	{op: opSet, key: "a", extras: words(5, 0), value: "x", opaque: 7},
	{op: opGet, key: "a"},
	{op: opGetKQ, key: "a"},
	{op: opAdd, key: "a", extras: words(0, 0), value: "y"},
	{op: opAddQ, key: "a", extras: words(0, 0), value: "y"},
	{op: opSet, key: "a", extras: words(0, 0), value: "y", cas: 99},
	{op: opSet, key: "a", extras: words(6, 100), value: "y", cas: current},
	{op: opAppend, key: "a", value: "z"},
	{op: opPrepend, key: "a", value: "w"},
	{op: opTouch, key: "a", extras: words(50)},
	{op: opTouch, key: "b", extras: words(50)},
	{op: opGAT, key: "a", extras: words(50)},
	{op: opGATQ, key: "b", extras: words(50)},
	{op: opIncr, key: "a", extras: words(0, 1, 0, 0, 0)},
	{op: opDelete, key: "a", cas: 99},
	{op: opDelete, key: "a"},
	{op: opDeleteQ, key: "a"},
	{op: opIncr, key: "n", extras: words(0, 1, 0, 7, 0xffffffff)},
	{op: opIncr, key: "n", extras: words(0, 1, 0, 7, 0)},
	{op: opIncrQ, key: "n", extras: words(0, 5, 0, 7, 0)},
	{op: opDecr, key: "n", extras: words(0, 2, 0, 7, 0)},
	{op: opSetQ, key: "empty", extras: words(0, 0)},
	{op: opGet, key: "empty"},
	{op: opSetQ, key: "any \x00\r\n bytes", extras: words(0, 0), value: strings.Repeat("\x00\xff", 50_000)},
	{op: opGetK, key: "any \x00\r\n bytes"},
	{op: opSet, key: "past", extras: words(0, 1_000_000_000), value: "x"},
	{op: opGet, key: "past"},
	{op: opStat, key: "nonsense"},
	{op: opStat, key: "reset"},
	{op: 0x7f},
	{op: opFlush, extras: words(1000)},
	{op: opGet, key: "n"},
	{op: opFlush},
	{op: opGet, key: "n"},
}

func TestEachRequestIsAnsweredAsByMemcached(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	var told [2][]string
	for i, c := range []*client{dial(t, addr), startOriginal(t)} {
		var cas uint64
		for _, request := range binaryConversation {
			if request.cas == current {
				request.cas = cas
			}
			responses := c.exchange(request)
			for i, r := range responses {
				if r.cas != 0 {
					cas = r.cas
				}
				if responses[i].cas = min(r.cas, 1); request.key == "past" { // no item, so no number
					responses[i].cas = 0
				}
			}
			told[i] = append(told[i], fmt.Sprintf("%#v", responses))
		}
	}
	for i, request := range binaryConversation {
		if ours, theirs := told[0][i], told[1][i]; ours != theirs {
			t.Errorf("request %d, opcode %#x:\n     ours: %.300s\nmemcached: %.300s", i, request.op, ours, theirs)
		}
	}
}

func TestAllProtocolsShareTheItems(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	dial(t, addr).exchange(packet{op: opSet, key: "a", extras: words(5, 60), value: "x"})
	dial(t, addr).wants("get a\r\nmg a t f\r\n", "VALUE a 5 1\r\nx\r\nEND\r\nHD t60 f5\r\n")
}

func TestTheVersionIsThreeNumbers(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	dial(t, addr).wants("version\r\n", "VERSION 1.6.18\r\n")
	if got := dial(t, addr).exchange(packet{op: opVersion}); got[0].value != "1.6.18" {
		t.Errorf("%#v", got)
	}
}

func TestMalformedRequestClosesConnection(t *testing.T) {
	_, addr := start(t, memcached.Config{})
	get := packet{op: opGet, key: "a"}.String()
	for _, request := range []string{
		packet{op: opGet}.String(),
		packet{op: opGet, key: "a", value: "x"}.String(),
		packet{op: opGet, key: strings.Repeat("k", 251)}.String()[:24],
		packet{op: opSet, key: "a", extras: words(0)}.String(),
		get[:8] + words(0) + get[12:24],          // a key beyond the body
		get[:8] + words(0xffffffff) + get[12:24], // a body of 4 GiB
		packet{op: opGetQ, key: "a"}.String() + strings.Repeat("g", 24),
	} {
		dial(t, addr).wantsEnd(request, 0x04)
	}
	dial(t, addr).wantsEnd(packet{op: opQuit}.String(), 0)
}

func TestOversizedValueRemovesOldValue(t *testing.T) {
	_, addr := start(t, memcached.Config{MaxValueBytes: 10})
	c := dial(t, addr)
	c.exchange(packet{op: opSet, key: "a", extras: words(0, 0), value: "old"})
	set := c.exchange(packet{op: opSetQ, key: "a", extras: words(0, 0), value: "longer than ten bytes"})
	if get := c.exchange(packet{op: opGet, key: "a"}); set[0].status != 0x03 || get[0].status != 0x01 {
		t.Errorf("%#v, %#v", set, get)
	}
}

func TestDeclaredLengthAllocatesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{})
		defer stop()
		set := packet{op: opSet, key: "a", extras: words(0, 0), value: "x"}.String()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 10 {
			io.WriteString(p.dial(t), set[:8]+words(60<<20)+set[12:])
		}
		synctest.Wait()
		if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 30<<20 { // each client has a buffer of 1 MiB
			t.Errorf("%d bytes were allocated", after.TotalAlloc-before.TotalAlloc)
		}
	})
}
