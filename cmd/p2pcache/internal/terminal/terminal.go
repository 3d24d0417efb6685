// Package terminal shows progress on a terminal.
package terminal

import (
	"io"
	"os"
	"time"

	"github.com/mattn/go-isatty"
	"github.com/schollz/progressbar/v3"
)

// IsTerminal reports whether stream is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && (isatty.IsTerminal(file.Fd()) || isatty.IsCygwinTerminal(file.Fd()))
}

// BarInterval is how often a progress bar is updated.
const BarInterval = 100 * time.Millisecond

// NewBar returns a progress bar. If out is not a terminal, the bar prints nothing. A negative most
// means that the total is unknown.
func NewBar(out io.Writer, most int64, what string, options ...progressbar.Option) *progressbar.ProgressBar {
	if !IsTerminal(out) {
		out = io.Discard
	}
	return progressbar.NewOptions64(most, append([]progressbar.Option{
		progressbar.OptionSetWriter(out), progressbar.OptionSetDescription(what), progressbar.OptionSetWidth(30),
		progressbar.OptionThrottle(BarInterval), progressbar.OptionSetPredictTime(true),
		progressbar.OptionClearOnFinish(), progressbar.OptionUseANSICodes(true),
		// Otherwise a goroutine of the bar turns the spinner, and reads its state without the lock.
		progressbar.OptionSetSpinnerChangeInterval(0),
	}, options...)...)
}
