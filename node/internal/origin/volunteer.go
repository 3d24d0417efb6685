package origin

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// ContextFor returns the context for a caller's function that runs in place of a Loader. It has the
// values of the caller's context, and the Call of the Loader's. It ends with either, unless the
// load is only dropped, because the caller still needs the result then.
func ContextFor(caller, loader context.Context) (context.Context, context.CancelFunc) {
	run := keystate.RunOf(loader)
	ctx := context.WithValue(keystate.WithRun(caller, run), callKey{}, CallOf(loader))
	end, _ := loader.Deadline()
	ctx, cancel := context.WithDeadline(ctx, end)
	stop := context.AfterFunc(loader, func() {
		if !run.IsDropped() && time.Now().Before(end) { // from then on, ctx has the right error
			cancel()
		}
	})
	return ctx, func() {
		stop()
		cancel()
	}
}
