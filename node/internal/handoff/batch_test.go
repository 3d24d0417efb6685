package handoff_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/handoff/internal/pb"
	"github.com/p2pcache/p2pcache/transport"
)

// receiver records the Sets of a batch, and has a newer value of the key "old".
type receiver struct {
	transport.Handler
	keys []string
}

func (h *receiver) Serve(_ context.Context, r transport.Request) transport.Response {
	h.keys = append(h.keys, r.Key)
	if r.Key == "old" {
		return transport.Response{Code: transport.Superseded}
	}
	return transport.Response{}
}

func (h *receiver) serve(t *testing.T, batch []byte) transport.Response {
	t.Helper()
	return handoff.ServeBatch(t.Context(), &transport.Request{Change: &transport.Change{Data: batch}}, h)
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
	got := h.serve(t, batch).Value
	refused := byte(transport.BadRequest)
	if want := []byte{byte(transport.Superseded), refused, refused, byte(transport.OK)}; !slices.Equal(got, want) {
		t.Errorf("the codes are %v, want %v", got, want)
	}
	if want := []string{"old", "new"}; !slices.Equal(h.keys, want) {
		t.Errorf("the handler has got %q, want %q", h.keys, want)
	}
	if resp := h.serve(t, batch[:len(batch)-1]); resp.Code != transport.BadRequest || len(h.keys) > 2 {
		t.Errorf("a truncated batch gives %v, and the handler has got %q", resp.Code, h.keys)
	}
}
