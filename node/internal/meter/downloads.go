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

// End counts a download, and reports whether it has failed and is to be logged.
func (d *Downloads) End(from keystate.Source, key string, waited time.Duration, failed bool) (log bool) {
	if d == nil {
		return false
	}
	d.Gets.CountMiss(from, key, waited)
	if failed { // CountMiss times each one, and that is cheap enough here
		d.Failures.Add(1)
	}
	return failed && d.logLines.Sample(zerolog.WarnLevel)
}
