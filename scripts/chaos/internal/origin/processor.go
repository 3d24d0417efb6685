package origin

import (
	"sync"
	"time"
)

// processor shares some cores equally among all loads that run ("processor sharing"). It has no
// queue. So with more loads than cores, each takes longer, and as many end each second as before.
type processor struct {
	cores int
	work  time.Duration // that a load needs on a core of its own

	mu       sync.Mutex // guards following
	jobs     []job      // the oldest first, which is also the order in which they end
	progress time.Duration
	updated  time.Time   // when progress was brought up to date
	timer    *time.Timer // fires when the oldest job ends; nil if there is none
}

// job is a load that runs.
type job struct {
	endsAt time.Duration // on the scale of progress, which grows by the work that each job gets
	done   chan struct{}
}

// run returns when a load has got all its work.
func (p *processor) run() {
	done := make(chan struct{})
	p.mu.Lock()
	p.advanceLocked()
	p.jobs = append(p.jobs, job{endsAt: p.progress + p.work, done: done})
	p.scheduleLocked()
	p.mu.Unlock()
	<-done
}

// slowdownLocked returns how many times longer a load takes now than on a core of its own.
func (p *processor) slowdownLocked() float64 { return max(1, float64(len(p.jobs))/float64(p.cores)) }

// advanceLocked shares out the time since the last call, and ends the jobs that are done.
func (p *processor) advanceLocked() {
	now := time.Now()
	if len(p.jobs) > 0 {
		p.progress += time.Duration(float64(now.Sub(p.updated)) / p.slowdownLocked())
	}
	p.updated = now
	for len(p.jobs) > 0 && p.jobs[0].endsAt <= p.progress {
		close(p.jobs[0].done)
		p.jobs = p.jobs[1:]
	}
}

func (p *processor) scheduleLocked() {
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
	if len(p.jobs) == 0 {
		return
	}
	// Without the added nanosecond, rounding could leave a job short of its work for ever.
	left := time.Duration(float64(p.jobs[0].endsAt-p.progress)*p.slowdownLocked()) + 1
	p.timer = time.AfterFunc(left, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.advanceLocked()
		p.scheduleLocked()
	})
}

// abort ends all loads that run.
func (p *processor) abort() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress += p.work
	p.advanceLocked()
	p.scheduleLocked()
}
