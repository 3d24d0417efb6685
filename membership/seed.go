package membership

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/rs/zerolog"
)

// seed is an address at which there may be members. The host is an IP, or a DNS name with any
// number of IPs or SRV records.
type seed struct {
	host    string
	port    uint16 // if 0, that of each SRV record, or else DefaultPort
	records records
}

// records says which DNS records of a seed are used.
type records uint8

const (
	// onlyIPs uses the A and AAAA records.
	onlyIPs records = iota

	// onlySRV uses the SRV records.
	onlySRV

	// ipsOrSRV uses SRV records only if the name has no IP. Kubernetes has both for the name of a
	// service, and its SRV records list all ports, not only that of gossip.
	ipsOrSRV

	// ipsAndSRV looks up both. Consul has both for the name of a service, which may be registered
	// with its gossip port or with another one: see seedAddrs.choose.
	ipsAndSRV
)

// The prefixes of Thanos, Loki and Mimir. Gossip needs IPs, so the targets of SRV records are
// resolved with either of their prefixes.
const (
	prefixIPs          = "dns+"
	prefixSRV          = "dnssrv+"
	prefixSRVWithoutIP = "dnssrvnoa+"
)

// String returns the seed in a form that parseSeed accepts.
func (s seed) String() string {
	text := s.host
	if s.port != 0 {
		text = net.JoinHostPort(s.host, strconv.Itoa(int(s.port)))
	}
	switch {
	case s.records == onlySRV:
		return prefixSRV + text
	case s.records == onlyIPs && isSRVName(s.host):
		return prefixIPs + text
	}
	return text
}

// CheckSeed returns an error if [Cluster.Join] would reject a seed in text, which may be a list. It
// does no DNS lookup.
func CheckSeed(text string) error {
	if _, err := parseSeeds(text); err != nil {
		return fmt.Errorf("membership: %w", err)
	}
	return nil
}

// parseSeeds returns the valid seeds in some lists, without duplicates. The error is that of the
// first invalid one.
func parseSeeds(lists ...string) (seeds []seed, invalid error) {
	for _, list := range lists {
		for text := range strings.FieldsFuncSeq(list, isSeedSeparator) {
			s, err := parseSeed(text)
			switch {
			case err != nil:
				invalid = cmp.Or(invalid, err)
			case !slices.Contains(seeds, s):
				seeds = append(seeds, s)
			}
		}
	}
	return seeds, invalid
}

// invalidSeeds returns the text of each invalid seed in some lists.
func invalidSeeds(lists []string) []string {
	texts := strings.FieldsFunc(strings.Join(lists, ","), isSeedSeparator)
	return slices.DeleteFunc(texts, func(text string) bool {
		_, err := parseSeed(text)
		return err == nil
	})
}

func isSeedSeparator(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) }

var errInvalidSeed = errors.New("invalid seed")

// parseSeed accepts host:port, host, IP:port, IP and [IPv6]:port, each with or without a prefix.
func parseSeed(text string) (seed, error) {
	prefix, addr := cutSeedPrefix(strings.ToLower(text))
	host, port, err := splitSeed(addr)
	if err != nil {
		return seed{}, fmt.Errorf("%w %q: must be host:port: %w", errInvalidSeed, text, err)
	}
	s, err := newSeed(prefix, host, port)
	if err != nil {
		return seed{}, fmt.Errorf("%w %q: %w", errInvalidSeed, text, err)
	}
	return s, nil
}

// cutSeedPrefix splits text after the first plus sign, if there is one.
func cutSeedPrefix(text string) (prefix, addr string) {
	end := strings.IndexByte(text, '+') + 1
	return text[:end], text[end:]
}

// splitSeed returns port 0 if text has none.
func splitSeed(text string) (host string, port uint16, err error) {
	if !strings.Contains(text, ":") {
		return text, 0, nil
	}
	if _, err := netip.ParseAddr(text); err == nil { // an IPv6 address without a port
		return text, 0, nil
	}
	host, digits, err := net.SplitHostPort(text)
	if err != nil {
		return "", 0, err
	}
	n, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || n == 0 {
		return "", 0, fmt.Errorf("port must be between 1 and 65535, got %q", digits)
	}
	return host, uint16(n), nil
}

func newSeed(prefix, host string, port uint16) (seed, error) {
	wantsSRV := prefix == prefixSRV || prefix == prefixSRVWithoutIP
	if !wantsSRV && prefix != prefixIPs && prefix != "" {
		return seed{}, fmt.Errorf("unknown prefix %q: must be %s, %s or %s", prefix, prefixIPs, prefixSRV, prefixSRVWithoutIP)
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		if wantsSRV {
			return seed{}, fmt.Errorf("an IP address has no SRV records; remove the prefix %s", prefix)
		}
		return seed{ip.Unmap().String(), cmp.Or(port, DefaultPort), onlyIPs}, checkIP(ip)
	}
	if err := checkHostName(host); err != nil {
		return seed{}, err
	}
	switch {
	case wantsSRV:
		return seed{host, port, onlySRV}, nil
	case prefix == prefixIPs:
		return seed{host, cmp.Or(port, DefaultPort), onlyIPs}, nil
	case isSRVName(host):
		return seed{host, port, ipsAndSRV}, nil
	case port != 0:
		return seed{host, port, onlyIPs}, nil
	case isConsulName(host):
		return seed{host, 0, ipsAndSRV}, nil
	}
	return seed{host, 0, ipsOrSRV}, nil
}

// isSRVName reports whether name has the form of RFC 2782, _service._proto.name.
func isSRVName(name string) bool {
	_, rest, _ := strings.Cut(name, ".")
	return strings.HasPrefix(name, "_") && strings.HasPrefix(rest, "_")
}

// isConsulName reports whether name has the form of Consul's services and prepared queries, such as
// cache.service.consul or cache.service.dc1.consul. Consul's domain is configurable.
func isConsulName(name string) bool {
	return strings.Contains(name, ".service.") || strings.Contains(name, ".query.")
}

// maxSeedAddrs limits the addresses of one seed that are tried at a time.
const maxSeedAddrs = 256

// sampleAddrs returns the addresses of a seed to try now. If there are more than maxSeedAddrs, it
// returns a random sample. It logs that once for each seed.
func (s seed) sampleAddrs(addrs []netip.AddrPort, log *boundedLog) []netip.AddrPort {
	if len(addrs) <= maxSeedAddrs {
		return addrs
	}
	log.once("seed "+s.String(), logEvent{
		level: zerolog.WarnLevel, text: "seed resolves to too many addresses; each join attempt tries a random sample",
		fields: func(e *zerolog.Event) { e.Stringer("seed", s).Int("addresses", len(addrs)).Int("tried", maxSeedAddrs) },
	})
	shuffle(addrs)
	return addrs[:maxSeedAddrs]
}

// isLocalIP reports whether ip is an address of this host.
func isLocalIP(ip netip.Addr) bool {
	if ip.IsLoopback() {
		return true
	}
	addrs, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(addrs, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().Unmap() == ip
	})
}
