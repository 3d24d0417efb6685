package node //nolint:testpackage // the rules are a function of an unexported struct

import (
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/message"
)

func TestFetchNextStepFollowsReply(t *testing.T) {
	for name, test := range map[string]struct {
		exchange
		want step
	}{
		"a value":                {exchange{status: message.StatusFound}, accept},
		"a missing key":          {exchange{status: message.StatusAbsent, hasLoader: true}, accept},
		"an error of the origin": {exchange{status: message.StatusFailed}, accept},

		"no reply":                    {exchange{status: message.StatusNoReply}, tryNextHolder},
		"a member that is closing":    {exchange{status: message.StatusDeclined}, tryNextHolder},
		"the caller's time is up":     {exchange{status: message.StatusNoReply, cutShort: true}, askAgain},
		"too little time for a queue": {exchange{status: message.StatusFailed, cutShort: true}, askAgain},

		"another view":              {exchange{status: message.StatusNotOwner, toOwner: true}, awaitRing},
		"a refusal of another kind": {exchange{status: message.StatusNotOwner}, tryNextHolder},

		"only this member has a Loader": {exchange{status: message.StatusNoOrigin, hasLoader: true}, tryNextHolder},
		"nobody has a Loader":           {exchange{status: message.StatusNoOrigin}, accept},

		"it was loaded within the lag": {exchange{lagged: true}, tryNextHolder},
		"the lag is over":              {exchange{lagged: true, mayReload: true}, askForReload},
	} {
		if got := nextStep(test.exchange); got != test.want {
			t.Errorf("%s: step %d, want %d", name, got, test.want)
		}
	}
}
