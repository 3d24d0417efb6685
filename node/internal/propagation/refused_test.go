package propagation_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
)

func TestRefusedInvalidationsAreBoundedInBytesAndTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const last = propagation.MaxRefused
		var n propagation.Node
		n.NoteRefused("g", message.Propagation{Action: message.Purge})
		n.NoteRefused("other", message.Propagation{Action: message.Purge})
		for i := range last + 1 {
			n.NoteRefused("g", message.Propagation{Action: message.RemoveKey, Key: fmt.Sprint(i)})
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
