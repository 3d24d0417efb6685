package meter

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// maxFailureLogs is how many failed downloads of a group are logged in a second. If an origin is
// down, all of them fail.
const maxFailureLogs = 10

// Downloads counts the requests for whole objects in a group that stores them in parts. A nil
// Downloads counts nothing. The methods may be called concurrently.
type Downloads struct {
	Gets            Counters // one for each download
	Bytes, Failures atomic.Uint64

	logLines zerolog.BurstSampler
}

// NewDownloads returns the counters for the named group. Downloaded keys are counted in top.
func NewDownloads(name string, top *TopKeys) *Downloads {
	d := &Downloads{logLines: zerolog.BurstSampler{Burst: maxFailureLogs, Period: time.Second}}
	d.Gets.Init(name, top, nil)
	return d
}

// Send counts bytes sent to a client.
func (d *Downloads) Send(bytes int) {
	if d != nil {
		d.Bytes.Add(uint64(bytes))
	}
}

// End counts a download that has not failed.
func (d *Downloads) End(from keystate.Source, key string, waited time.Duration) {
	if d != nil {
		d.Gets.CountMiss(from, key, waited) // unlike CountHit, it times every download
	}
}

// Fail counts a failed download, and reports whether the caller should log it. A download that the
// client canceled counts as a failed Get, but is not logged or added to Failures.
func (d *Downloads) Fail(cause FailureCause, key string, isCanceled bool) (log bool) {
	if d == nil {
		return false
	}
	d.Gets.CountFailure(cause, key)
	if isCanceled {
		return false
	}
	d.Failures.Add(1)
	return d.logLines.Sample(zerolog.WarnLevel)
}
