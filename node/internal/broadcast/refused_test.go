package broadcast_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/transport"
)

func TestRefusedRemovalsAreBoundedInBytesAndTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const last = broadcast.MaxRefused
		var n broadcast.Node
		n.NoteRefused(&transport.Request{Op: transport.Purge, Group: "g", Version: 1, Peer: true})
		n.NoteRefused(&transport.Request{Op: transport.Purge, Group: "other", Version: 3, Peer: true})
		n.NoteRefused(&transport.Request{Op: transport.Purge, Group: "g", Version: 5}) // of a client
		for i := range last + 1 {
			n.NoteRefused(&transport.Request{Op: transport.Remove, Group: "g", Key: fmt.Sprint(i), Version: 7, Peer: true})
		}
		keys, purges := n.Refused("g")
		if len(keys) > last || keys[len(keys)-1].Key != fmt.Sprint(last) || len(purges) != 1 {
			t.Errorf("it has %d keys up to %q, and the purges %v", len(keys), keys[len(keys)-1].Key, purges)
		}
		time.Sleep(keystate.MinVersionFor)
		if keys, purges = n.Refused("g"); len(keys)+len(purges) > 0 {
			t.Errorf("it still has %d keys, and the purges %v", len(keys), purges)
		}
	})
}
