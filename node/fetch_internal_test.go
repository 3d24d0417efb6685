package node //nolint:testpackage // the rules are a function of an unexported struct

import (
	"context"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

func TestFetchNextStepFollowsReply(t *testing.T) {
	for name, test := range map[string]struct {
		exchange
		want step
	}{
		"a value":                {exchange{status: message.StatusFound, version: 5}, accept},
		"a missing key":          {exchange{status: message.StatusAbsent, hasLoader: true}, accept},
		"an error of the origin": {exchange{status: message.StatusFailed}, accept},

		"no reply":                    {exchange{status: message.StatusNoReply}, tryNextHolder},
		"a member that is closing":    {exchange{status: message.StatusDeclined}, tryNextHolder},
		"the caller's time is up":     {exchange{status: message.StatusNoReply, cutShort: true}, askAgain},
		"too little time for a queue": {exchange{status: message.StatusFailed, cutShort: true}, askAgain},

		"another ring":              {exchange{status: message.StatusNotOwner, toOwner: true}, awaitRing},
		"a refusal of another kind": {exchange{status: message.StatusNotOwner}, tryNextHolder},

		"only this member has a Loader": {exchange{status: message.StatusNoOrigin, hasLoader: true}, loadUnstored},
		"nobody has a Loader":           {exchange{status: message.StatusNoOrigin}, accept},

		"a write has overtaken it":     {exchange{outdated: true, version: 4, minVersion: 5}, askAgain},
		"that write has failed":        {exchange{outdated: true, version: 4, minVersion: 5, writeFailed: true}, accept},
		"there is no time to ask":      {exchange{outdated: true, version: 4, minVersion: 5, late: true}, tryNextHolder},
		"the member tells no version":  {exchange{outdated: true, minVersion: 5}, tryNextHolder},
		"it was loaded within the lag": {exchange{outdated: true, version: 6, minVersion: 5}, tryNextHolder},
		"the lag is over":              {exchange{outdated: true, version: 6, minVersion: 5, mayReload: true}, askForReload},
	} {
		if got := nextStep(&test.exchange); got != test.want {
			t.Errorf("%s: step %d, want %d", name, got, test.want)
		}
	}
}

// The reply is that of a slow load. It includes the write that had overtaken the first reply.
func TestFetchRetriesIfOnlyNewWriteOvertookReply(t *testing.T) {
	n, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	load := func(context.Context, string) (Value, error) { return Value{}, nil }
	g, err := n.NewGroup("scores", GroupConfig{Load: load, OriginLag: time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	g.InvalidateHereLongAgo("key")
	f := fetch{group: g, Fetch: &keystate.Fetch{Hash: g.space.Hash("key"), Key: "key"}}
	f.Deadline = time.Now().Add(time.Hour)
	v := visit{minVersion: g.keyState.MinVersion(f.Hash, f.Key)}
	v.reply.Status, v.reply.Version = message.StatusFound, n.clock.NowAt(time.Now())
	g.InvalidateHereLongAgo("key")

	var x exchange
	f.describe(t.Context(), new(peers.Peer), &v, &x)
	if got := nextStep(&x); got != askAgain {
		t.Errorf("step %d after %+v, want %d", got, x, askAgain)
	}
}
