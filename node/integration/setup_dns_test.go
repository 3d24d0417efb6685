package integration_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
)

// seedName is the only name that the name server of the tests knows.
const seedName = "seeds.test."

// published has the addresses of seedName. It is nil if the name does not exist.
var published atomic.Pointer[[]netip.Addr]

// publish makes seedName resolve to some hosts, until the test ends.
func publish(t *testing.T, hosts ...int) {
	var ips []netip.Addr
	for _, host := range hosts {
		ips = append(ips, hostIP(host))
	}
	published.Store(&ips)
	t.Cleanup(func() { published.Store(nil) })
}

// replaceResolver makes serveName the name server of this process. It must be called before the
// first test, because the first lookup makes a global channel, which must not belong to a bubble.
func replaceResolver() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go serveName(theirs)
		return ours, nil
	}}
	_, _ = net.DefaultResolver.LookupNetIP(context.Background(), "ip", seedName)
}

// serveName answers one DNS query, in the format for streams (RFC 1035).
func serveName(conn net.Conn) {
	const headerBytes, typeA, noSuchName = 12, 1, 3
	defer conn.Close()
	var length uint16
	if binary.Read(conn, binary.BigEndian, &length) != nil {
		return
	}
	query := make([]byte, length)
	if _, err := io.ReadFull(conn, query); err != nil {
		return
	}
	end := headerBytes + bytes.IndexByte(query[headerBytes:], 0) + 5 // after the question
	reply := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[headerBytes:end]...)
	switch ips := published.Load(); {
	case ips == nil || !bytes.HasPrefix(query[headerBytes:], []byte("\x05seeds\x04test\x00")):
		reply[3] |= noSuchName
	case query[end-3] == typeA:
		reply[7] = byte(len(*ips))
		for _, ip := range *ips {
			reply = append(reply, 0xc0, headerBytes, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4)
			reply = append(reply, ip.AsSlice()...)
		}
	}
	conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
}
