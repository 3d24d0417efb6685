package membership_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

func TestSeedSyntax(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"127.0.0.1:80":            "127.0.0.1:80",
		"127.0.0.1":               "127.0.0.1:7946",
		"[::1]:80":                "[::1]:80",
		"::1":                     "[::1]:7946",
		"::ffff:127.0.0.1":        "127.0.0.1:7946",
		"Cache.Example.com:80":    "cache.example.com:80",
		"cache":                   "cache:7946",
		"_gossip._tcp.example.":   "_gossip._tcp.example.:7946",
		"":                        "",
		":80":                     "",
		"cache:":                  "",
		"cache:0":                 "",
		"cache:65536":             "",
		"cache:-1":                "",
		"cache:80:80":             "",
		"ca che":                  "",
		"name/127.0.0.1:80":       "",
		"http://cache:80":         "",
		"0.0.0.0:80":              "",
		"224.0.0.1:80":            "",
		"fe80::1%eth0":            "",
		"a\x00b:80":               "",
		strings.Repeat("a", 254):  "",
		"[127.0.0.1":              "",
		"[cache.example.com]:443": "cache.example.com:443",
	} {
		got, err := membership.ParseSeed(text)
		if got != want || (err == nil) != (want != "") {
			t.Errorf("seed %q is %q, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzSeed(f *testing.F) {
	f.Add("cache.example.com:7946")
	f.Add("[::1]:1")
	f.Fuzz(func(t *testing.T, text string) {
		s, err := membership.ParseSeed(text)
		if err != nil {
			return
		}
		if again, err := membership.ParseSeed(s); again != s || err != nil {
			t.Errorf("seed %q is %q, which is %q, %v", text, s, again, err)
		}
	})
}

func TestTooManySeedsAreRefusedWhole(t *testing.T) {
	c := start(t, config("a"))
	seeds := make([]string, membership.MaxSeeds+1)
	for i := range seeds {
		seeds[i] = wideAddr(i).String()
	}
	if err := c.Join(t.Context(), seeds...); err == nil || !strings.Contains(err.Error(), "1025 seeds are too many, the limit is 1024: none of these is tried") {
		t.Errorf("error %v, want that none is tried", err)
	}
}

func TestAMemberIsFoundThoughItsNameHasTooManyAddresses(t *testing.T) {
	const addresses = 300
	answerWithMany(t, addresses)
	network, logs := simnet.New(simnet.Config{}), new(logBuffer)
	member := func(name string, ip netip.Addr) *membership.Cluster {
		return start(t, membership.Config{
			Name: name, HTTPAddr: ip.String() + ":80", Bind: ip.String() + ":7946", Network: network.Host(ip), Logger: zerolog.New(logs),
		})
	}
	member("last", wideAddr(addresses-1))
	asks := member("asks", netip.MustParseAddr("10.0.0.1"))
	_ = asks.Join(t.Context(), "many.test") // it may pick other addresses first
	eventually(t, "the member is found", func() bool { return len(asks.Snapshot().Members) == 2 })
	eventually(t, "it is logged", func() bool { return logs.has("many.test", "tried") })
	if said := strings.Join(logs.lines(), "\n"); strings.Count(said, `"seed":"many.test:7946","addresses":300,"tried":256`) != 1 {
		t.Errorf("want one line that tells how many addresses are tried:\n%s", said)
	}
}

// wideAddr returns the i-th address of a name with many addresses.
func wideAddr(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 1, byte(i / 250), byte(i%250 + 1)})
}

// answers is how many addresses each name has in DNS.
var answers atomic.Int32

// answerWithMany makes all names resolve to n addresses in this process, until the test ends.
func answerWithMany(t *testing.T, n int32) {
	answers.Store(n)
	t.Cleanup(func() { answers.Store(0) })
}

// replaceResolver makes serveNames the name server of this process. It must be called before the
// first test: each dial reads the resolver, also one of memberlist that outlasts its test.
func replaceResolver() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go serveNames(theirs, int(answers.Load())) // ends when the resolver closes its end
		return ours, nil
	}}
}

// serveNames answers DNS queries for IPv4 addresses, in the format for streams (RFC 1035).
func serveNames(conn net.Conn, n int) {
	defer conn.Close()
	for {
		var length uint16
		if binary.Read(conn, binary.BigEndian, &length) != nil {
			return
		}
		query := make([]byte, length)
		if _, err := io.ReadFull(conn, query); err != nil {
			return
		}
		end := 12 + bytes.IndexByte(query[12:], 0) + 5 // after the question
		if query[end-3] != 1 {
			n = 0 // not for IPv4
		}
		reply := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, byte(n >> 8), byte(n), 0, 0, 0, 0}, query[12:end]...)
		for i := range n {
			ip := wideAddr(i).As4()
			reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, ip[0], ip[1], ip[2], ip[3])
		}
		if _, err := conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...)); err != nil {
			return
		}
	}
}
