package metrics

import (
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/node"
)

var (
	certificateExpiry = desc("p2pcache_certificate_expiry_timestamp_seconds",
		"Unix time at which the first TLS certificate in use expires, by kind: leaf, intermediate or ca, "+
			"with the prefix origin- for those of origins.", "kind")
	certificateExpiring = desc("p2pcache_certificate_expiring",
		"1 if a TLS certificate of this kind has expired or is overdue for renewal, given its lifetime.", "kind")
)

// certificates reports one series for each kind. A label with the subject would start a new series
// at a renewal.
func (m *reporter) certificates(all []node.CertificateStats) {
	expiry, expiring := map[string]int64{}, map[string]bool{}
	for _, c := range all {
		if first, ok := expiry[c.Kind]; !ok || c.NotAfter.Unix() < first {
			expiry[c.Kind] = c.NotAfter.Unix()
		}
		expiring[c.Kind] = expiring[c.Kind] || c.Expiring
	}
	kinds := slices.Sorted(maps.Keys(expiry))
	for _, kind := range kinds {
		m.gauge(certificateExpiry, float64(expiry[kind]), kind)
	}
	for _, kind := range kinds {
		m.flag(certificateExpiring, expiring[kind], kind)
	}
}
