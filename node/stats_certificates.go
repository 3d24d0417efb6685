package node

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/secrets"
)

// CertificateStats describes a certificate that a node's TLS handshakes depend on.
type CertificateStats struct {
	// Kind is "leaf" for the node's own certificate, "intermediate" or "ca".
	Kind string

	// File is empty for a certificate of Config.TLS. Subject may be empty too.
	File, Subject string

	// NotBefore and NotAfter are the first and the last time at which the certificate is valid.
	NotBefore, NotAfter time.Time

	// Expiring is true if the certificate has expired, or is overdue for renewal: in its last 30
	// days, or in the last tenth of its lifetime if that is shorter. With a lifetime of up to a
	// week, it is the last twentieth. The node then logs a warning every day.
	Expiring bool
}

func certificateStats(m *secrets.Monitor) (all []CertificateStats) {
	now := time.Now()
	for _, c := range m.InUse(now) {
		all = append(all, CertificateStats{
			Kind: string(c.Kind), File: c.File, Subject: c.Subject, NotBefore: c.NotBefore, NotAfter: c.NotAfter,
			Expiring: !now.Before(c.RenewBy()),
		})
	}
	return all
}
