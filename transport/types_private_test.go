package transport_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/transport"
)

func TestPrivateFlagReachesMembers(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		for _, private := range []bool{false, true} {
			c := dial(t, answer(transport.Response{Value: []byte("630"), Version: 7, NoStore: true, Private: private}))
			got, err := c.Do(t.Context(), transport.Request{Group: "g", Key: "k", Peer: true})
			if err != nil || !got.NoStore || got.Private != private {
				t.Errorf("got %+v, %v; want NoStore, and Private %t", got, err, private)
			}
		}
	})
}
