package secrets

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/certfile"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// monitorEvery is the pause between two checks of a Monitor.
	monitorEvery = time.Minute

	// A line is repeated after these times while its cause lasts.
	repeatError   = time.Hour
	repeatWarning = 24 * time.Hour
)

// Monitor logs certificates of a node that are not valid, or expire soon. It does not depend on
// new connections, which a stable cluster may not make for weeks.
type Monitor struct {
	files *Certificates  // may be nil
	fixed []certfile.Set // of a tls.Config
	log   zerolog.Logger

	logged map[notice]time.Time // when each was last logged; only check uses it
}

// notice is the subject of a line in the log.
type notice struct {
	cert    certfile.Cert
	invalid bool
}

// StartMonitor checks the certificates now, and then periodically until ctx ends. files and fixed
// may be nil.
func StartMonitor(ctx context.Context, tasks *task.Scope, files *Certificates, fixed *tls.Config, log zerolog.Logger) *Monitor {
	m := &Monitor{files: files, fixed: fixedSets(fixed), log: log}
	if files == nil && len(m.fixed) == 0 {
		return m
	}
	m.check()
	tasks.Go(func() {
		for task.Sleep(ctx, monitorEvery) {
			m.check()
		}
	})
	return m
}

// InUse returns the certificates that handshakes depend on. It reads no file, and may be called
// concurrently.
func (m *Monitor) InUse(now time.Time) (certs []certfile.Cert) {
	if m.files != nil {
		return m.files.current.Load().certs.InUse(now)
	}
	for _, set := range m.fixed {
		certs = append(certs, set.InUse(now)...)
	}
	return certs
}

func (m *Monitor) check() {
	if m.files != nil {
		m.files.Now() // the files may have been renewed
	}
	now, logged := time.Now(), map[notice]time.Time{}
	for _, cert := range m.InUse(now) {
		err := cert.Check(now)
		if err == nil && now.Before(cert.RenewBy()) {
			continue
		}
		n := notice{cert, err != nil}
		last := m.logged[n]
		switch {
		case n.invalid && now.Sub(last) >= repeatError:
			m.log.Error().Msgf("TLS handshakes will fail: %v", err)
			last = now
		case !n.invalid && now.Sub(last) >= repeatWarning:
			m.log.Warn().Msg("TLS: " + cert.Reminder())
			last = now
		}
		logged[n] = last
	}
	m.logged = logged
}

// fixedSets returns a Set for each of the Certificates of config, which may be nil. What its
// callbacks return is not known.
func fixedSets(config *tls.Config) (sets []certfile.Set) {
	if config == nil {
		return nil
	}
	if config.GetConfigForClient != nil && config.GetClientCertificate != nil {
		return nil // neither side of a connection uses Certificates
	}
	for _, pair := range config.Certificates {
		chain := chainOf("", pair)
		sets = append(sets, certfile.NewSet(chain, rootsOf(chain, config.RootCAs)))
	}
	return sets
}

// rootsOf returns the CAs in pool that a chain leads to. A pool does not list its certificates, but
// Verify returns those that are valid: now, or else when the leaf was issued.
func rootsOf(chain certfile.File, pool *x509.CertPool) (roots certfile.File) {
	if pool == nil || len(chain.Certs) == 0 {
		return roots
	}
	leaf := chain.Certs[0]
	options := x509.VerifyOptions{Roots: pool, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	for _, cert := range chain.Certs[1:] {
		options.Intermediates.AddCert(cert)
	}
	for _, at := range []time.Time{time.Now(), leaf.NotBefore} {
		options.CurrentTime = at
		paths, _ := leaf.Verify(options) // there are none after an error
		for _, path := range paths {
			roots.Certs = append(roots.Certs, path[len(path)-1])
		}
	}
	return roots
}
