package serve

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/internal/certfile"
	"github.com/p2pcache/p2pcache/node"
)

const (
	certificateCheckInterval = time.Minute

	// A line is repeated after these times while its cause lasts, as for the member's certificates.
	repeatInvalid  = time.Hour
	repeatExpiring = 24 * time.Hour
)

// originCertificates logs the certificates in the TLS files of origins that are not valid, or
// expire soon. It does not depend on loads, which a full cache may not make for days.
type originCertificates struct {
	log   zerolog.Logger
	files atomic.Pointer[[]*origin.TLSFiles] // of all groups, without duplicates

	cancel  context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex           // guards logged
	logged map[string]time.Time // when each line was last logged
}

// watchOriginCertificates checks the files of groups now, and then periodically until close.
func watchOriginCertificates(groups []config.PlannedGroup, log zerolog.Logger) *originCertificates {
	ctx, cancel := context.WithCancel(context.Background())
	c := &originCertificates{log: log, cancel: cancel}
	c.setGroups(groups)
	c.running.Go(func() { c.run(ctx) })
	return c
}

func (c *originCertificates) run(ctx context.Context) {
	checks := time.NewTicker(certificateCheckInterval)
	defer checks.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-checks.C:
			if err := await(ctx, c.followFiles); err != nil {
				return
			}
			c.mu.Lock()
			c.logLocked()
			c.mu.Unlock()
		}
	}
}

func (c *originCertificates) followFiles() {
	for _, files := range *c.files.Load() {
		files.Follow()
	}
}

func (c *originCertificates) close() {
	c.cancel()
	c.running.Wait()
}

// setGroups replaces the groups, and logs all that is wrong with their certificates.
func (c *originCertificates) setGroups(groups []config.PlannedGroup) {
	var all []*origin.TLSFiles
	seen := map[*origin.TLSFiles]bool{}
	for _, g := range groups {
		if g.OriginTLS != nil && !seen[g.OriginTLS] {
			seen[g.OriginTLS] = true
			all = append(all, g.OriginTLS)
		}
	}
	c.files.Store(&all)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.logged = nil
	c.logLocked()
}

func (c *originCertificates) logLocked() {
	now := time.Now()
	logged := map[string]time.Time{}
	for _, cert := range c.inUse(now) {
		if err := cert.Check(now); err != nil {
			c.repeatLocked(zerolog.ErrorLevel, "TLS connections to an origin will fail: "+err.Error(), repeatInvalid, logged)
		} else if !now.Before(cert.RenewBy()) {
			c.repeatLocked(zerolog.WarnLevel, "origin TLS: "+cert.Reminder(), repeatExpiring, logged)
		}
	}
	c.logged = logged
}

// repeatLocked logs a line unless it has done so within a time, and enters it in next.
func (c *originCertificates) repeatLocked(level zerolog.Level, line string, after time.Duration, next map[string]time.Time) {
	next[line] = c.logged[line]
	if time.Since(next[line]) >= after {
		c.log.WithLevel(level).Msg(line)
		next[line] = time.Now()
	}
}

// inUse returns each certificate once, however many origins use it. It reads no file.
func (c *originCertificates) inUse(now time.Time) (certs []certfile.Cert) {
	seen := map[certfile.Cert]bool{}
	for _, files := range *c.files.Load() {
		for _, cert := range files.InUse(now) {
			if !seen[cert] {
				seen[cert] = true
				certs = append(certs, cert)
			}
		}
	}
	return certs
}

// addTo is for node.AddStats. The kinds of these certificates begin with "origin-".
func (c *originCertificates) addTo(stats *node.Stats) {
	now := time.Now()
	for _, cert := range c.inUse(now) {
		stats.Certificates = append(stats.Certificates, node.CertificateStats{
			Kind: "origin-" + string(cert.Kind), File: cert.File, Subject: cert.Subject, NotBefore: cert.NotBefore, NotAfter: cert.NotAfter,
			Expiring: !now.Before(cert.RenewBy()),
		})
	}
	for _, files := range *c.files.Load() {
		if why := files.Rejected(); why != "" {
			stats.Problems = append(stats.Problems, node.Problem{
				Kind:    node.ProblemReloadFailed,
				Subject: "origin TLS files",
				Message: "failed to reload the TLS files of an origin; keeping the previous ones: " + why,
				Remedy:  "repair the files before you restart this member; they are checked every minute",
			})
		}
	}
}
