package config

import (
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"

	"github.com/p2pcache/p2pcache/internal/setting"
)

// synonyms has the names that users of Consul, etcd, Redis, memcached or Cassandra would try. The
// key lists what they mean here, among flags, group options and origin options. The first of those
// that exists in the context is suggested. A name also stands for those with its stem.
var synonyms = map[string]string{
	"join": "seed seeds seed-nodes seed-hosts seed-provider retry-join start-join join-wan retry-join-wan initial-cluster " +
		"discovery discovery-srv bootstrap contact-points replicaof slaveof meet members nodes cluster-nodes",
	"listen server":                "bind address addr host hostname port http listen-peer",
	"server join":                  "servers hosts endpoints",
	"server endpoint":              "endpoint",
	"server origin":                "url uri",
	"name server":                  "node node-id member id",
	"client-listen":                "client listen-client",
	"advertise":                    "advertise-client initial-advertise-peer advertise-peer announce announce-ip cluster-announce-ip broadcast",
	"advertise-gossip":             "cluster-announce-bus",
	"gossip":                       "serf serf-lan serf-lan-bind cluster-bus bus",
	"gossip-profile":               "gossip-lan gossip-wan heartbeat-interval election-timeout cluster-node-timeout",
	"cluster":                      "initial-cluster-token cluster-id label",
	"zone":                         "datacenter datacentre dc rack az availability-zone",
	"min-members":                  "quorum bootstrap-expect min-nodes min-replicas-to-write",
	"max-members":                  "max-nodes",
	"admin":                        "ui dashboard metrics listen-metrics telemetry pprof enable-pprof",
	"secret-file":                  "encrypt encrypt-key encryption-key gossip-key keyring masterauth cluster-secret shared-secret",
	"snapshot-dir":                 "dir data datadir dbfilename save appendonly persistence memory-file snapshots",
	"drain-timeout":                "drain shutdown-timeout grace-period",
	"log-level":                    "verbose verbosity debug",
	"log-format":                   "log-json",
	"config":                       "conf file",
	"memcached":                    "unixsocket unix-socket socket",
	"memcached-socket-mode":        "unixsocketperm unix-mask socket-mode",
	"tls-cert":                     "cert certificate peer-cert ssl-cert ssl-chain-cert tls ssl enable-ssl",
	"tls-key":                      "key-file peer-key ssl-key",
	"tls-ca":                       "ca cacert ca-cert trusted-ca peer-trusted-ca tls-ca-cert ssl-ca-cert",
	"origin":                       "backend upstream source loader",
	"size group":                   "maxmemory max-memory memory memory-limit max-size max-bytes cache-size capacity quota-backend-bytes",
	"ttl":                          "expire expires expiry expiration exptime max-age default-ttl",
	"stale-for":                    "stale-while-revalidate grace stale-ttl",
	"hot-ttl":                      "near-cache near-cache-ttl",
	"replicas":                     "replication replication-factor copies backups backup-count",
	"max-value":                    "max-item-size item-size-max max-value-size proto-max-bulk-len max-request-bytes",
	"max-key":                      "max-key-size max-key-length",
	"max-loads callers":            "concurrency",
	"load-timeout":                 "timeout",
	"retries":                      "retry max-retries",
	"token-file client-token-file": "token password pass requirepass auth auth-token acl-token",

	// These look like one of our names, but mean something that has no setting.
	"": "max-keys soft-ttl secure tls-crl",
}

// meanings is synonyms by the name that a user has written.
var meanings = func() map[string][]string {
	all := map[string][]string{}
	for ours, theirs := range synonyms {
		for name := range strings.FieldsSeq(theirs) {
			all[name] = strings.Fields(ours)
		}
	}
	return all
}()

// typeSuffixes only say what kind of value a setting has.
var typeSuffixes = []string{"-addr", "-address", "-url", "-urls", "-on", "-port", "-file", "-path", "-dir", "-name", "-list"}

// stem returns a name without a suffix that gives its type: bind for bind-addr.
func stem(name string) string {
	for _, suffix := range typeSuffixes {
		if rest, found := strings.CutSuffix(name, suffix); found {
			return rest
		}
	}
	return name
}

// Nearest returns the one of names that was probably meant by the written one, or "". That is what
// other programs call so, or else the same name with another suffix, such as secret-file for
// secret, or else one that differs by a typo.
func Nearest(written string, names []string) string {
	written = setting.Name(written)
	if slices.Contains(names, written) {
		return written
	}
	if meant, known := meanings[written]; known {
		return firstOf(meant, names)
	}
	for _, name := range names {
		if stem(name) == stem(written) {
			return name
		}
	}
	if meant, known := meanings[stem(written)]; known {
		return firstOf(meant, names)
	}
	return nearestBySpelling(written, names)
}

// firstOf returns the first candidate that is among names, or "".
func firstOf(candidates, names []string) string {
	for _, candidate := range candidates {
		if slices.Contains(names, candidate) {
			return candidate
		}
	}
	return ""
}

// nearestBySpelling allows one typo, and two in a long name. With more, it would find other words,
// such as peers for seeds.
func nearestBySpelling(written string, names []string) string {
	const shortest, long = 3, 9
	written = strings.ReplaceAll(written, "-", "")
	if len(written) < shortest {
		return ""
	}
	limit := 1
	if len(written) >= long {
		limit = 2
	}
	best, least := "", limit+1
	for _, name := range names {
		if n := typos(written, strings.ReplaceAll(name, "-", "")); n < least {
			best, least = name, n
		}
	}
	return best
}

// typos returns the edit distance, but 1 for two neighbouring letters that are swapped.
func typos(a, b string) int {
	if len(a) == len(b) {
		for i := range len(a) - 1 {
			if a[i] != b[i] && a[i] == b[i+1] && a[i+1] == b[i] && a[:i] == b[:i] && a[i+2:] == b[i+2:] {
				return 1
			}
		}
	}
	return levenshtein.ComputeDistance(a, b)
}
