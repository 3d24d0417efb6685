package membership

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/rs/zerolog"
)

// seed is an address at which there may be members. The host is an IP, or a DNS name with any
// number of IPs.
type seed struct {
	host string
	port uint16
}

func (s seed) String() string { return net.JoinHostPort(s.host, strconv.Itoa(int(s.port))) }

// CheckSeed returns an error if [Cluster.Join] would reject text as a seed. It does no DNS lookup.
func CheckSeed(text string) error {
	if _, err := parseSeed(text); err != nil {
		return fmt.Errorf("membership: %w", err)
	}
	return nil
}

func parseSeeds(texts []string) ([]seed, error) {
	seeds := make([]seed, 0, len(texts))
	for _, text := range texts {
		s, err := parseSeed(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(seeds, s) {
			seeds = append(seeds, s)
		}
	}
	return seeds, nil
}

// parseSeed accepts host:port, host, IP:port, IP and [IPv6]:port.
func parseSeed(text string) (seed, error) {
	host, port, err := splitSeed(text)
	if err != nil {
		return seed{}, fmt.Errorf("seed %q must be host:port: %w", text, err)
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		if err := checkIP(ip); err != nil {
			return seed{}, fmt.Errorf("seed %q: %w", text, err)
		}
		return seed{ip.Unmap().String(), port}, nil
	}
	if err := checkHostName(host); err != nil {
		return seed{}, fmt.Errorf("seed %q: %w", text, err)
	}
	return seed{strings.ToLower(host), port}, nil
}

func splitSeed(text string) (host string, port uint16, err error) {
	if !strings.Contains(text, ":") {
		return text, DefaultPort, nil
	}
	if _, err := netip.ParseAddr(text); err == nil { // an IPv6 address without a port
		return text, DefaultPort, nil
	}
	host, digits, err := net.SplitHostPort(text)
	if err != nil {
		return "", 0, err
	}
	n, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || n == 0 {
		return "", 0, fmt.Errorf("port %q is not in 1 to 65535", digits)
	}
	return host, uint16(n), nil
}

// resolve returns the current addresses of s.
func (s seed) resolve(ctx context.Context) ([]netip.AddrPort, error) {
	if ip, err := netip.ParseAddr(s.host); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(ip, s.port)}, nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", s.host)
	if err != nil {
		return nil, err
	}
	var addrs []netip.AddrPort
	for _, ip := range ips {
		if checkIP(ip) == nil {
			addrs = append(addrs, netip.AddrPortFrom(ip.Unmap(), s.port))
		}
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("%s has no usable address", s.host)
	}
	return addrs, nil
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
		level: zerolog.WarnLevel, text: "the seed has too many addresses: each attempt tries a random sample",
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
