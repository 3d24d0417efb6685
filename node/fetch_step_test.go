package node //nolint:testpackage // the rules are a function of an unexported struct

import (
	"testing"

	"github.com/p2pcache/p2pcache/transport"
)

func TestTheNextStepOfAFetch(t *testing.T) {
	for name, test := range map[string]struct {
		exchange
		want step
	}{
		"a value":                {exchange{code: transport.OK, version: 5}, accept},
		"a missing key":          {exchange{code: transport.NotFound, hasLoader: true}, accept},
		"a value that is large":  {exchange{code: transport.TooLarge}, accept},
		"an error of the origin": {exchange{code: transport.Origin}, accept},
		"a slow origin":          {exchange{code: transport.Timeout}, accept},
		"an overloaded origin":   {exchange{code: transport.Overloaded}, accept},

		"no reply":                    {exchange{lost: true}, tryNextHolder},
		"a member that is closing":    {exchange{code: transport.Unavailable}, tryNextHolder},
		"a panic":                     {exchange{code: transport.Internal}, tryNextHolder},
		"the caller's time is up":     {exchange{lost: true, cutShort: true}, askAgain},
		"too little time for a queue": {exchange{code: transport.Overloaded, cutShort: true}, askAgain},

		"another ring":              {exchange{code: transport.NotCached, toOwner: true}, awaitRing},
		"a refusal of another kind": {exchange{code: transport.NotCached}, tryNextHolder},

		"only this member has a Loader": {exchange{code: transport.NotFound, noOrigin: true, hasLoader: true}, loadUnstored},
		"nobody has a Loader":           {exchange{code: transport.NotFound, noOrigin: true}, accept},

		"a write has overtaken it":     {exchange{outdated: true, version: 4, minVersion: 5}, askAgain},
		"that write has failed":        {exchange{outdated: true, version: 4, minVersion: 5, writeFailed: true}, accept},
		"there is no time to ask":      {exchange{outdated: true, version: 4, minVersion: 5, late: true}, tryNextHolder},
		"the member tells no version":  {exchange{outdated: true, minVersion: 5}, tryNextHolder},
		"it was loaded within the lag": {exchange{outdated: true, version: 6, minVersion: 5}, tryNextHolder},
	} {
		if got := nextStep(&test.exchange); got != test.want {
			t.Errorf("%s: step %d, want %d", name, got, test.want)
		}
	}
}
