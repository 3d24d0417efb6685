package nearcache

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/protofield"
	"github.com/p2pcache/p2pcache/node/internal/nearcache/internal/pb"
)

// rebuilt returns keys that were parsed as add would have encoded them.
func rebuilt(parsed keys, t protofield.Tag) (ks keys) {
	parsed.each(t, func(k groupKey) { ks.add(t, k.group, string(k.name), k.all, k.next) })
	return ks
}

// The generated code is the reference for the hand-written codec.
func FuzzMessagesAreThoseOfTheGeneratedCode(f *testing.F) {
	some := []*pb.Key{
		{Group: 7, Key: bytes.Repeat([]byte("k"), 300)}, {Group: 1 << 63, All: true}, {},
		{Group: 7, Key: []byte("tag"), NextVersion: 9, NextValue: []byte("12345678")},
	}
	for _, m := range []*pb.Message{
		{},
		{From: 2, Kind: pb.Kind_REVOKE, Generation: 1<<64 - 1, Revoked: some, Last: 3, Renewed: true},
		{From: 1<<64 - 1, Kind: pb.Kind_RENEW, Revoked: some[:1], Hits: some},
		{Kind: -1},
	} {
		b, _ := proto.Marshal(m)
		f.Add(b)
		f.Add(b[:len(b)/2])
		f.Add(append(b, "\x40\x01\x22\x01\xff"...)) // an unknown field, and a malformed key
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var generated pb.Message
		wantErr := proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, &generated)
		m, err := parse(b)
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("parse returns %v, and the generated code %v", err, wantErr)
		}
		if err != nil {
			return
		}
		if m.revoked.count != len(generated.Revoked) || m.hits.count != len(generated.Hits) {
			t.Errorf("%d revocations and %d hits in %v", m.revoked.count, m.hits.count, &generated)
		}
		m.revoked, m.hits = rebuilt(m.revoked, tagRevoked), rebuilt(m.hits, tagHits)
		if want, _ := proto.Marshal(&generated); !bytes.Equal(m.appendTo(nil), want) {
			t.Errorf("encoded as %q, want %q", m.appendTo(nil), want)
		}
	})
}

func TestRevocationIsEncodedAndParsedWithoutAnAllocation(t *testing.T) {
	var open keys
	var request []byte
	allocations := testing.AllocsPerRun(100, func() {
		open.add(tagRevoked, 1, "answered", false, replacement{})
		open.add(tagRevoked, 1, "open", false, replacement{})
		open.keepLast(1)
		request = (&payload{from: 2, kind: kindRevoke, generation: 1, last: 2, revoked: open}).appendTo(request[:0])
		m, err := parse(request)
		if err != nil || m.revoked.count != 1 {
			t.Fatalf("%d revocations, %v", m.revoked.count, err)
		}
		m.revoked.each(tagRevoked, func(k groupKey) {
			if string(k.name) != "open" {
				t.Errorf("%q is revoked", k.name)
			}
		})
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}
