package handoff_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/handoff/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

// receiver records the entries of a batch, and has a newer value of the key "old".
type receiver struct{ keys []string }

func (h *receiver) serve(batch []byte) transport.Response {
	return handoff.ServeBatch(context.Background(), batch, func(_ context.Context, m *message.Handoff) transport.Code {
		h.keys = append(h.keys, m.Key)
		if m.Key == "old" {
			return transport.Superseded
		}
		return transport.OK
	})
}

func TestEachEntryOfABatchHasItsOwnResult(t *testing.T) {
	batch, err := proto.Marshal(&pb.Batch{Entries: []*pb.Entry{
		{Key: []byte("old"), Version: 1},
		{Key: []byte("without a version")},
		{Key: []byte("expired"), Version: 1, TtlNs: -1},
		{Key: []byte("new"), Version: 1, TtlNs: int64(time.Hour)},
	}})
	if err != nil {
		t.Fatal(err)
	}
	var h receiver
	got := h.serve(batch).Value
	refused := byte(transport.BadRequest)
	if want := []byte{byte(transport.Superseded), refused, refused, byte(transport.OK)}; !slices.Equal(got, want) {
		t.Errorf("the codes are %v, want %v", got, want)
	}
	if want := []string{"old", "new"}; !slices.Equal(h.keys, want) {
		t.Errorf("the handler has got %q, want %q", h.keys, want)
	}
	if resp := h.serve(batch[:len(batch)-1]); resp.Code != transport.BadRequest || len(h.keys) > 2 {
		t.Errorf("a truncated batch gives %v, and the handler has got %q", resp.Code, h.keys)
	}
}
