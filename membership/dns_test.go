package membership_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
)

// dnsName is what the name server of the tests knows about a name.
type dnsName struct {
	ips   []netip.Addr
	srv   []net.SRV
	drops []uint16 // the types of queries that get no answer

	// held has the types of queries that are answered only once their channel is closed.
	held map[uint16]chan struct{}
}

// Types of DNS records.
const (
	typeA    = 1
	typeAAAA = 28
	typeSRV  = 33
)

// zone has a dnsName for each name, with a dot at its end.
var zone sync.Map

// publish sets the records of a name in this process, until the test ends.
func publish(t *testing.T, name string, records dnsName) {
	zone.Store(name+".", records)
	t.Cleanup(func() { zone.Delete(name + ".") })
}

// replaceResolver makes serveNames the name server of this process. It must be called before the
// first test: each dial reads the resolver, also one of memberlist that outlasts its test.
func replaceResolver() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(_ context.Context, network, _ string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go serveNames(theirs, network == "udp") // ends when the resolver closes its end
		return ours, nil
	}}
}

// maxUDPAnswer is the size from which answers over UDP are truncated.
const maxUDPAnswer = 512

// serveNames answers DNS queries, in the format for streams (RFC 1035).
func serveNames(conn net.Conn, truncates bool) {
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
		reply := answer(query, truncates)
		if reply == nil {
			continue
		}
		if _, err := conn.Write(withLength(reply)); err != nil {
			return
		}
	}
}

// answer returns the reply to a query, or nil if it is dropped.
func answer(query []byte, truncates bool) []byte {
	const headerBytes, truncatedFlag, noSuchName = 12, 2, 3
	end := headerBytes + bytes.IndexByte(query[headerBytes:], 0) + 5 // after the question
	kind := binary.BigEndian.Uint16(query[end-4:])
	reply := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[headerBytes:end]...)
	found, ok := zone.Load(decodeName(query[headerBytes:]))
	if !ok {
		reply[3] |= noSuchName
		return reply
	}
	name := found.(dnsName)
	if slices.Contains(name.drops, kind) {
		return nil
	}
	if release, ok := name.held[kind]; ok {
		<-release
	}
	for i, data := range name.records(kind) {
		if truncates && len(reply) > maxUDPAnswer {
			reply[2] |= truncatedFlag
			break
		}
		reply = append(reply, 0xc0, headerBytes, 0, byte(kind), 0, 1, 0, 0, 0, 0)
		reply = append(reply, withLength(data)...)
		binary.BigEndian.PutUint16(reply[6:], uint16(i+1))
	}
	return reply
}

// records returns the data of the records of one type.
func (n dnsName) records(kind uint16) (all [][]byte) {
	switch kind {
	case typeA, typeAAAA:
		for _, ip := range n.ips {
			if ip.Is4() == (kind == typeA) {
				all = append(all, ip.AsSlice())
			}
		}
	case typeSRV:
		for _, r := range n.srv {
			data := binary.BigEndian.AppendUint16(make([]byte, 4), r.Port)
			for label := range strings.FieldsFuncSeq(r.Target, func(r rune) bool { return r == '.' }) {
				data = append(append(data, byte(len(label))), label...)
			}
			all = append(all, append(data, 0))
		}
	}
	return all
}

func decodeName(b []byte) string {
	var name strings.Builder
	for ; b[0] != 0; b = b[1+b[0]:] {
		name.WriteString(string(b[1:1+b[0]]) + ".")
	}
	return name.String()
}

func withLength(b []byte) []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...)
}
