package membership_test

import (
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

func TestDepartureStates(t *testing.T) {
	now := membership.Member{Name: "b", Boot: 7}
	drains := now
	drains.Draining = true
	for name, test := range map[string]struct {
		events func(membership.Table)
		want   string
	}{
		"about to leave":        {func(b membership.Table) { b.Put(now); b.HandleLeaveIntent("b", 7, false) }, "draining"},
		"old metadata after it": {func(b membership.Table) { b.Put(now); b.HandleLeaveIntent("b", 7, false); b.Put(now) }, "draining"},
		"of an earlier start": {func(b membership.Table) {
			b.Put(now)
			b.HandleLeaveIntent("b", 6, false)
			b.HandleLeaveIntent("b", 6, true)
		}, "there"},
		"left":                   {func(b membership.Table) { b.Put(now); b.HandleLeaveIntent("b", 7, true) }, "left"},
		"left, old metadata":     {func(b membership.Table) { b.Put(now); b.HandleLeaveIntent("b", 7, true); b.Put(drains) }, "left"},
		"left, and then is gone": {func(b membership.Table) { b.Put(now); b.HandleLeaveIntent("b", 7, true); b.Remove("b") }, "left"},
		"gone, and then left":    {func(b membership.Table) { b.Put(now); b.Remove("b"); b.HandleLeaveIntent("b", 7, true) }, "left"},
		"gone":                   {func(b membership.Table) { b.Put(now); b.Remove("b") }, "died"},
		"started again": {func(b membership.Table) {
			b.Put(now)
			b.HandleLeaveIntent("b", 7, true)
			b.Put(membership.Member{Name: "b", Boot: 8})
		}, "there"},
		"unknown": {func(b membership.Table) { b.HandleLeaveIntent("b", 7, true) }, "never there"},
	} {
		t.Run(name, func(t *testing.T) {
			b := membership.NewTable("a", 10)
			test.events(b)
			if got := b.Fate("b"); got != test.want {
				t.Errorf("it is %s, want %s", got, test.want)
			}
		})
	}
}

// memberlist keeps a member that has announced its leave until it finds out that it is gone.
func TestLeftMembersCountUntilRemoved(t *testing.T) {
	t.Parallel()
	a := membership.NewTable("a", 3)
	a.Put(membership.Member{Name: "b", Boot: 7})
	a.Put(membership.Member{Name: "c", Boot: 7})
	a.HandleLeaveIntent("b", 7, true)
	a.Put(membership.Member{Name: "d"})
	if a.Fate("d") == "there" {
		t.Error("d has the room of b, which memberlist still has")
	}
	a.Put(membership.Member{Name: "b", Boot: 8})
	if a.Fate("b") != "there" {
		t.Error("b found no room when it started again")
	}
	a.HandleLeaveIntent("b", 8, true)
	a.Remove("b")
	a.HandleLeaveIntent("c", 7, false) // it drains, and takes room only once
	a.Put(membership.Member{Name: "d"})
	if a.Fate("d") != "there" {
		t.Error("d found no room when b was gone")
	}
}

func TestNewestMemberAtAddressWins(t *testing.T) {
	at := func(name string, boot uint64, addr string) membership.Member {
		return membership.Member{Name: name, Boot: boot, GossipAddr: addr}
	}
	b := membership.NewTable("a", 10)
	expect := func(when string, want ...string) {
		t.Helper()
		got := b.Take()
		for i, m := range got[1:] {
			if len(got) != len(want)+1 || m.Name != want[i] {
				t.Fatalf("%s: members are %v, want %v", when, got, want)
			}
		}
		if len(got) != len(want)+1 {
			t.Fatalf("%s: members are %v, want %v", when, got, want)
		}
	}
	b.Put(at("b", 1, "x"))
	b.Put(at("c", 2, "x"))
	expect("c starts where b was", "c")
	b.Put(at("b", 1, "x"))
	expect("somebody has not heard that b is dead", "c")
	b.Put(at("c", 3, "y"))
	expect("c moves", "b", "c")
	b.Put(at("d", 4, "x"))
	b.Put(at("e", 5, "x"))
	expect("d and e start there in turn", "c", "e")
	b.Remove("e")
	expect("e is found dead", "c", "d")
	b.Remove("d")
	b.Remove("b")
	expect("all there are", "c")
	b.Put(at("f", 9, ""))
	expect("f has an address of its own", "c", "f")
	b.Put(at("g", 9, "a"))
	b.Put(at("h", 9, "self"))
	expect("others", "c", "f", "g", "h")
}

// The state in a push-pull may be megabytes long.
func TestLongNewsTakeLittleMemory(t *testing.T) {
	t.Parallel()
	padding := protowire.AppendBytes(protowire.AppendTag(nil, 15, protowire.BytesType), make([]byte, 1<<20))
	departure := &pb.Departure{Name: []byte("b"), Boot: 7}
	departure.ProtoReflect().SetUnknown(padding)
	greeting := &pb.Greeting{Name: make([]byte, 1<<20)}
	for what, said := range map[string]*pb.News{
		"a departure with an unknown field": {Departures: []*pb.Departure{departure}},
		"a greeting by a long name":         {Greetings: []*pb.Greeting{greeting}},
	} {
		news, err := proto.Marshal(said)
		if err != nil {
			t.Fatal(err)
		}
		if kept, err := membership.Memory(membership.Member{Name: "b", Boot: 7}, news); err != nil || kept > 1<<10 {
			t.Errorf("%s: %d bytes are kept, %v", what, kept, err)
		}
	}
}

// FuzzTable reads a script of events with four bytes each: what happens, to which member, its boot
// ID, and flags.
func FuzzTable(f *testing.F) {
	f.Add([]byte{0, 1, 1, 0, 1, 1, 1, 0, 2, 1, 0, 0})
	f.Fuzz(func(t *testing.T, script []byte) {
		const limit = 5
		b := membership.NewTable("self", limit)
		for ; len(script) >= 4; script = script[4:] {
			name, boot := string(rune('a'+script[1]%8)), uint64(script[2]%3)
			switch script[0] % 3 {
			case 0:
				b.Put(membership.Member{Name: name, Boot: boot, Draining: script[3]&1 > 0, GossipAddr: string("\x00\x01x"[script[3]>>2%3])})
			case 1:
				b.HandleLeaveIntent(name, boot, script[3]&1 > 0)
			default:
				b.Remove(name)
			}
			if script[3]&2 > 0 {
				check(t, b.Take(), limit)
			}
		}
		check(t, b.Take(), limit)
	})
}

// check fails t unless members are sorted, have different names, include this one, and are at most
// limit.
func check(t *testing.T, members []membership.Member, limit int) {
	t.Helper()
	self := false
	places := map[string]uint64{}
	for i, m := range members {
		self = self || m.Name == "self"
		if boot, double := places[m.GossipAddr]; double && boot != m.Boot {
			t.Fatalf("members of two starts are at one address: %v", members)
		}
		places[m.GossipAddr] = m.Boot
		if i > 0 && members[i-1].Name >= m.Name {
			t.Fatalf("members are not in order: %v", members)
		}
	}
	if !self || len(members) > limit {
		t.Fatalf("members are %v", members)
	}
}

func FuzzNews(f *testing.F) {
	news, err := proto.Marshal(&pb.News{
		Departures: []*pb.Departure{{Name: []byte("b"), Boot: 7}}, Greetings: []*pb.Greeting{{Name: []byte("b")}},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(news)
	f.Fuzz(func(t *testing.T, news []byte) {
		kept, err := membership.Memory(membership.Member{Name: "b", Boot: 7}, news)
		if err == nil && kept > len(news)+64 {
			t.Errorf("a member keeps %d bytes of a message of %d", kept, len(news))
		}
	})
}
