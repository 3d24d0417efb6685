package message_test

import (
	"encoding/hex"
	"reflect"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

var (
	someLoad = message.Load{
		From: "a", Group: "g", Keys: []string{"k", ""}, Many: true, Previous: []byte{}, Hint: 7,
		Expected: 2, IsBackground: true, IsBroken: true,
	}
	someLoadReply = message.LoadReply{State: 1, IsBusy: true, Mark: 5, Private: true, Items: []message.LoadItem{
		{Data: []byte("v"), TTL: -time.Nanosecond}, {}, {Failed: true, Text: "t", Causes: "c", Unsure: true},
	}}
)

func TestALoadAndItsReplyKeepTheirBytes(t *testing.T) {
	const (
		request = "0a01611201671a016b1a0020012a003007380240014801"
		reply   = "0801100121050000000000000028011a0e08ffffffffffffffffff013201761a001a0a10011a01742201632801"
	)
	if got := hex.EncodeToString(someLoad.Encode()); got != request {
		t.Errorf("the request is %s", got)
	}
	if got := hex.EncodeToString(someLoadReply.Encode().Value); got != reply {
		t.Errorf("the reply is %s", got)
	}
	if got, err := message.ParseLoad(someLoad.Encode()); err != nil || !reflect.DeepEqual(got, someLoad) {
		t.Errorf("the request is parsed as %+v, %v", got, err)
	}
	if got, err := message.ParseLoadReply(someLoadReply.Encode().Value); err != nil || !reflect.DeepEqual(got, someLoadReply) {
		t.Errorf("the reply is parsed as %+v, %v", got, err)
	}
	wire := transport.Request{Op: transport.Order, Group: "\x00load", Change: &transport.Change{Op: 24}}
	if got := message.KindOf(&wire); got != message.KindLoad {
		t.Errorf("the kind is %v", got)
	}
}

func TestALoadAndItsReplyHaveALimitOfKeys(t *testing.T) {
	for count, isValid := range map[int]bool{message.MaxLoadKeys: true, message.MaxLoadKeys + 1: false} {
		request := message.Load{Keys: make([]string, count), Many: true}
		if _, err := message.ParseLoad(request.Encode()); (err == nil) != isValid {
			t.Errorf("a request with %d keys: %v", count, err)
		}
		reply := message.LoadReply{Items: make([]message.LoadItem, count)}
		if _, err := message.ParseLoadReply(reply.Encode().Value); (err == nil) != isValid {
			t.Errorf("a reply with %d items: %v", count, err)
		}
	}
}

func FuzzLoad(f *testing.F) {
	f.Add(someLoad.Encode())
	f.Add(someLoadReply.Encode().Value)
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := message.ParseLoad(b); err == nil {
			if again, err := message.ParseLoad(m.Encode()); err != nil || len(m.Keys) == 0 || !reflect.DeepEqual(again, m) {
				t.Errorf("%+v has become %+v, %v", m, again, err)
			}
		}
		if m, err := message.ParseLoadReply(b); err == nil {
			if again, err := message.ParseLoadReply(m.Encode().Value); err != nil || len(again.Items) != len(m.Items) {
				t.Errorf("%+v has become %+v, %v", m, again, err)
			}
		}
	})
}
