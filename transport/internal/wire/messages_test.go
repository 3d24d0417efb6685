package wire_test

import (
	"github.com/p2pcache/p2pcache/transport/internal/wire"

	"bytes"
	"math"
	"strings"
	"testing"
	"time"
	"unsafe"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/transport/internal/pb"
)

const someTrace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

var (
	aRequest = wire.Request{
		Op: wire.Set, Group: "scores", Key: "Tom\x00", Value: []byte("630"), TTL: time.Minute, Peer: true, Version: 1795159980123456789,
	}
	aTracedRequest = wire.Request{Group: "scores", Key: "Tom", Peer: true, Trace: someTrace}
	aReply         = wire.Response{Value: []byte("630"), TTL: time.Second, Version: 7, Hit: true, Source: "local"}

	aBorrowingRequest = wire.Request{Group: "scores", Key: "Tom", Peer: true, Sender: 7, Wants: 1 << 63}
	aLoan             = wire.Response{Value: []byte("630"), Loan: 300, Waited: time.Millisecond}
)

// appendRequest appends the frame of a request, with its value.
func appendRequest(b []byte, id uint64, r wire.Request, timeout time.Duration) []byte {
	return wire.AppendBody(wire.AppendRequest(b, id, &r, timeout, wire.BodyLength(&r)), &r)
}

// appendReply appends the frame of a reply, with its value.
func appendReply(b []byte, id uint64, resp wire.Response, peer bool) []byte {
	return append(wire.AppendReplyTo(b, id, &resp, peer, len(resp.Value)), resp.Value...)
}

// readFrame returns the only frame of b.
func readFrame(b []byte) (wire.Kind, []byte, error) {
	f, err := wire.NewFrameReader(bytes.NewReader(b), wire.MaxSmallFrame, nil).Read()
	return f.Kind, f.Message, err
}

// See lru.TestALargeValueIsFastToSendBehindAnyHead.
func TestAReceivedValueIsFastToSendOn(t *testing.T) {
	const begun, length = "abc", 100 << 10
	value, err := wire.ReadRestOfValue([]byte(begun), strings.NewReader(strings.Repeat("d", length)), length)
	if err != nil || len(value) != length || cap(value) != length || string(value[:4]) != "abcd" {
		t.Fatalf("got %d bytes, %v", len(value), err)
	}
	if at := uintptr(unsafe.Pointer(unsafe.SliceData(value))) % 4096; at < 500 {
		t.Errorf("the value is at byte %d of its page", at)
	}
}

// FuzzReadBody compares readBody with the input, for any declared length.
func FuzzReadBody(f *testing.F) {
	f.Add([]byte("abc"), int64(3), 3)
	f.Add([]byte("abc"), int64(-1), 2)
	f.Add(make([]byte, 5000), int64(-1), 5000)
	f.Add([]byte(""), int64(math.MaxInt64), math.MaxInt)
	f.Fuzz(func(t *testing.T, body []byte, length int64, limit int) {
		if limit < 0 {
			t.Skip()
		}
		got, err := wire.ReadBody(bytes.NewReader(body), length, limit)
		whole := len(body) <= limit && (length < 0 || length == int64(len(body)))
		if whole != (err == nil) || whole && !bytes.Equal(got, body) {
			t.Fatalf("%d bytes, told %d, limit %d: %d bytes, %v", len(body), length, limit, len(got), err)
		}
		if cap(got) > max(1<<20, 4*len(body)) {
			t.Fatalf("%d bytes, told %d: %d are allocated", len(body), length, cap(got))
		}
	})
}

func FuzzRequestMessage(f *testing.F) {
	f.Add(appendRequest(nil, 9, aRequest, time.Second)[5:])
	f.Add(appendRequest(nil, 9, aTracedRequest, time.Second)[5:])
	f.Add(appendRequest(nil, 9, aBorrowingRequest, 0)[5:])
	f.Add([]byte{0x79, 1, 0, 0, 0, 0, 0, 0, 0}) // a client names a sender
	f.Add([]byte{0x1a, 0x03, 'a', 'b'})
	f.Fuzz(func(t *testing.T, b []byte) {
		var want pb.Request
		theirs := proto.Unmarshal(b, &want)
		var in wire.RequestFrame
		ours := in.Parse(b)
		got := in.ToRequest(time.Time{}, string(in.Group), string(in.Key))
		if !got.Peer || got.Op != wire.Get && got.Op != wire.GetMany && got.Op != wire.Order {
			want.Sender, want.Wants = 0, 0 // only a member's read or Order has them
		}
		switch {
		case theirs == nil && ours != nil:
			t.Fatalf("refused: %v", ours)
		case theirs == nil && (in.ID != want.Id || got.Group != string(want.Group) || got.Key != string(want.Key) || got.Peer != want.Peer || got.Trace != "" && got.Trace != string(want.Trace)):
			t.Fatalf("read %+v for %v", got, &want)
		case theirs == nil && (got.Sender != want.Sender || got.Wants != want.Wants):
			t.Fatalf("read %+v for %v", got, &want)
		case in.Timeout < 0 || got.TTL < 0:
			t.Fatalf("timeout %v, TTL %v", in.Timeout, got.TTL)
		}
	})
}

// TestMessagesMatchProtocol compares the hand-written encoding with the generated one.
func TestMessagesMatchProtocol(t *testing.T) {
	items := []wire.Response{
		{Value: []byte("v"), TTL: time.Second, Version: 7},
		{Code: wire.Omitted, Text: "why", Hit: true, Source: "local"},
	}
	var got pb.Replies
	if err := proto.Unmarshal(append(
		wire.AppendReplies(nil, items[:1], true), wire.AppendReplies(nil, items[1:], false)...), &got); err != nil {
		t.Fatal(err)
	}
	want := &pb.Replies{Items: []*pb.Reply{
		{Value: []byte("v"), TtlMs: 1000, Version: 7},
		{Code: uint32(pb.Code_OMITTED), Text: []byte("why"), Hit: true, Source: []byte("local")},
	}}
	if !proto.Equal(&got, want) {
		t.Errorf("got %v, want %v", &got, want)
	}
	for _, code := range wire.Codes() {
		name := strings.ReplaceAll(strings.ToLower(pb.Code(code).String()), "_", "-")
		if name != code.String() {
			t.Errorf("code %d is %v here and %s in the protocol", code, code, name)
		}
	}
}

// FuzzUpdate compares a message Update as it is read here with what the generated code reads, and
// writes it again.
func FuzzUpdate(f *testing.F) {
	whole, err := proto.Marshal(&pb.Update{
		Op: uint32(pb.UpdateOp_INCREMENT), Id: 1, Flags: 2, TtlMs: 3, Cas: 4, Delta: 5, Create: true, Initial: 6, Data: []byte("v"),
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(whole)
	f.Add([]byte{0x4a, 0x03, 'a'})
	f.Fuzz(func(t *testing.T, b []byte) {
		var want, again pb.Update
		theirs := proto.Unmarshal(b, &want)
		got, ours := wire.ParseChange(b)
		if theirs != nil || want.Op > math.MaxUint8 || want.TtlMs > math.MaxInt32 {
			return
		}
		if ours != nil {
			t.Fatalf("refused: %v", ours)
		}
		r := wire.Request{Op: wire.Update, Change: got}
		written := wire.AppendBody(nil, &r)
		if err := proto.Unmarshal(written, &again); err != nil || len(written) != wire.BodyLength(&r) || len(written) > wire.MaxChangeHead+len(got.Data) {
			t.Fatalf("wrote %d bytes, told %d: %v", len(written), wire.BodyLength(&r), err)
		}
		want.ProtoReflect().SetUnknown(nil)
		if !proto.Equal(&want, &again) {
			t.Fatalf("read and wrote %v for %v", &again, &want)
		}
	})
}

func FuzzReplies(f *testing.F) {
	f.Add(wire.AppendReplies(nil, []wire.Response{{Value: []byte("v"), TTL: time.Hour}, {Code: 3}}, true))
	f.Add(wire.AppendReplies(nil, []wire.Response{aLoan, {Loan: math.MaxUint64}, {Loan: 1}}, true))
	f.Add([]byte{0x0a, 0x03, 0x18, 0xff, 0x01})
	f.Fuzz(func(t *testing.T, b []byte) {
		var want pb.Replies
		theirs := proto.Unmarshal(b, &want)
		got, ours := wire.ParseReplies(b, len(want.Items), nil)
		if theirs == nil && ours != nil {
			t.Fatalf("refused: %v", ours)
		}
		for i := range got {
			if theirs == nil && !bytes.Equal(got[i].Value, want.Items[i].Value) || got[i].TTL < 0 {
				t.Fatalf("read %+v for %v", got[i], want.Items[i])
			}
			if theirs == nil && !isLoanOf(got[i], want.Items[i]) {
				t.Fatalf("read %+v for %v", got[i], want.Items[i])
			}
		}
	})
}

func isLoanOf(got wire.Response, want *pb.Reply) bool {
	micros := min(want.WaitedUs, math.MaxInt64/1000)
	return got.Loan == want.Loan && got.Waited == time.Duration(micros)*time.Microsecond
}

func TestTheLongestItemIsWithinTheLimits(t *testing.T) {
	longest := wire.Response{
		Code: wire.Origin, Text: strings.Repeat("x", 2*wire.MaxErrorText), Source: "origin",
		Value: make([]byte, 4<<20), TTL: math.MaxInt64,
		Flags: math.MaxUint32, Touched: math.MaxUint32, Version: 1, Clock: 1,
		Loan: math.MaxUint64, Waited: math.MaxInt64, Life: strings.Repeat("x", wire.MaxLife),
	}
	if head := len(wire.AppendReply(nil, &longest)) - len(longest.Value); head > wire.MaxReplyHead {
		t.Errorf("a reply's head takes %d bytes, the limit is %d", head, wire.MaxReplyHead)
	}
	limit := wire.MaxReplies(wire.Request{Keys: []string{"k"}, MaxReply: len(longest.Value)})
	if got := len(wire.AppendReplies(nil, []wire.Response{longest}, true)); got > limit {
		t.Errorf("an item takes %d bytes, the limit is %d", got, limit)
	}
}

func TestALoanTakesNoAllocation(t *testing.T) {
	b := make([]byte, 0, 1<<10)
	var in wire.RequestFrame
	var item wire.Response
	allocations := testing.AllocsPerRun(10, func() {
		_ = in.Parse(wire.AppendRequest(b, 9, &aBorrowingRequest, 0, 0)[5:])
		many := wire.Response{Value: wire.AppendReplies(b, []wire.Response{aLoan}, true)}
		_ = many.NextItem(&item)
	})
	if allocations > 0 || in.Wants != aBorrowingRequest.Wants || item.Loan != aLoan.Loan {
		t.Errorf("%v allocations for wants %d and loan %d", allocations, in.Wants, item.Loan)
	}
}

func BenchmarkReplies(b *testing.B) {
	items := make([]wire.Response, 100)
	for i := range items {
		items[i] = wire.Response{Value: make([]byte, 100), Version: 1 << 60, Loan: 3}
	}
	message := wire.AppendReplies(nil, items, true)
	b.Run("append", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			message = wire.AppendReplies(message[:0], items, true)
		}
	})
	b.Run("parse", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := wire.ParseReplies(message, len(items), items); err != nil {
				b.Fatal(err)
			}
		}
	})

	var generated pb.Replies
	b.Run("parse/generated", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if err := proto.Unmarshal(message, &generated); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("append/generated", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			message, _ = proto.MarshalOptions{}.MarshalAppend(message[:0], &generated)
		}
	})
}

// TestFramesMatchProtocol compares the hand-written encoding with the generated one.
func TestFramesMatchProtocol(t *testing.T) {
	var request, traced pb.Request
	var reply pb.Reply
	var signal pb.Signal
	var proof pb.Proof
	for _, test := range []struct {
		frame []byte
		kind  pb.Kind
		got   proto.Message
		want  proto.Message
	}{
		{appendRequest(nil, 9, aRequest, time.Second), pb.Kind_REQUEST, &request, &pb.Request{
			Id: 9, Op: uint32(pb.Op_SET), Group: []byte("scores"), Key: []byte("Tom\x00"), TimeoutMs: 1000, TtlMs: 60000, Peer: true,
			Version: aRequest.Version, Value: []byte("630"),
		}},
		{appendRequest(nil, 9, aTracedRequest, 0), pb.Kind_REQUEST, &traced, &pb.Request{
			Id: 9, Group: []byte("scores"), Key: []byte("Tom"), Peer: true, Trace: []byte(someTrace),
		}},
		{appendReply(nil, 9, aReply, true), pb.Kind_REPLY, &reply, &pb.Reply{
			Id: 9, TtlMs: 1000, Version: 7, Value: []byte("630"),
		}},
		{appendRequest(nil, 9, aBorrowingRequest, 0), pb.Kind_REQUEST, &pb.Request{}, &pb.Request{
			Id: 9, Group: []byte("scores"), Key: []byte("Tom"), Peer: true, Sender: 7, Wants: 1 << 63,
		}},
		{appendReply(nil, 9, aLoan, true), pb.Kind_REPLY, &pb.Reply{}, &pb.Reply{
			Id: 9, Loan: 300, WaitedUs: 1000, Value: []byte("630"),
		}},
		{wire.AppendSignal(nil, wire.KindCancel, 300), pb.Kind_CANCEL, &signal, &pb.Signal{Number: 300}},
		{wire.AppendProof(nil, []byte("mac")), pb.Kind_PROOF, &proof, &pb.Proof{Mac: []byte("mac")}},
	} {
		kind, message, err := readFrame(test.frame)
		if err == nil {
			err = proto.Unmarshal(message, test.got)
		}
		if err != nil || kind != wire.Kind(test.kind) || !proto.Equal(test.got, test.want) {
			t.Errorf("got %d %v (%v), want %d %v", kind, test.got, err, test.kind, test.want)
		}
	}
}
