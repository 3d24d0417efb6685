package serve

import (
	"io"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
	"github.com/p2pcache/p2pcache/node"
)

// showHandOver shows a progress bar on a terminal while a leaving node hands over its entries,
// until stop is called.
func showHandOver(out io.Writer, n interface{ Stats() node.Stats }) (stop func()) {
	if !terminal.IsTerminal(out) {
		return func() {} // the log has the same information
	}
	bar := terminal.NewBar(out, -1, "handing off entries", progressbar.OptionShowCount(), progressbar.OptionShowIts())
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(terminal.BarInterval)
		defer tick.Stop()
		for {
			select {
			case <-done:
				_ = bar.Finish()
				return
			case <-tick.C:
			}
			if h := n.Stats().HandOver; h.Running && h.Leaving && h.Entries > 0 {
				bar.ChangeMax64(max(h.Entries, h.Seen))
				_ = bar.Set64(h.Seen) // a bar that cannot be drawn is no reason to stop
			}
		}
	})
	return func() { close(done); wg.Wait() }
}
