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

// Downloads counts the requests of a group whose keys are parts of larger things. A nil Downloads
// counts nothing. The methods may be called concurrently.
type Downloads struct {
	Gets            Group // one for each download
	Bytes, Failures atomic.Uint64

	logLines zerolog.BurstSampler
}

// NewDownloads returns the counters of a group, whose downloads' keys are counted in top.
func NewDownloads(name string, top *TopKeys) *Downloads {
	d := &Downloads{logLines: zerolog.BurstSampler{Burst: maxFailureLogs, Period: time.Second}}
	d.Gets.Init(name, top, nil)
	return d
}

// Send counts bytes that a client has got.
func (d *Downloads) Send(bytes int) {
	if d != nil {
		d.Bytes.Add(uint64(bytes))
	}
}

// End counts a download that has not failed.
func (d *Downloads) End(from keystate.Source, key string, waited time.Duration) {
	if d != nil {
		d.Gets.CountMiss(from, key, waited) // it times each one, and that is cheap enough here
	}
}

// Fail counts a download that has failed, and reports whether it is to be logged. One that its
// client has canceled is a failed Get, but needs no attention.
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
