package groupcachepb_test

import (
	"context"
	"fmt"
	"log"

	"github.com/p2pcache/p2pcache/node/groupcache"
	"github.com/p2pcache/p2pcache/node/groupcache/groupcachepb"
)

// peer is a custom ProtoGetter. A real one would send the request over its own transport.
type peer struct{}

func (peer) Get(_ context.Context, in *groupcachepb.GetRequest, out *groupcachepb.GetResponse) error {
	out.Value = fmt.Appendf(nil, "the value of %s in %s", in.GetKey(), in.GetGroup())
	return nil
}

func Example() {
	var getter groupcache.ProtoGetter = peer{} // what a custom PeerPicker returns

	in := &groupcachepb.GetRequest{Group: new("scores"), Key: new("Tom")}
	var out groupcachepb.GetResponse
	if err := getter.Get(context.Background(), in, &out); err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(out.GetValue()))
	// Output: the value of Tom in scores
}
