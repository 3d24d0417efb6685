package gossipnet

import (
	"hash/fnv"
	"slices"
	"sync"
)

// maxTranslatedPackets is how many packets translatedPackets remembers. A copy comes through its
// tunnel a moment later, and one match is enough.
const maxTranslatedPackets = 64

// translatedPackets remembers the last packets that arrived over UDP from addresses without a
// member.
//
// The packets of a member behind a mapped port have another source than the address that it
// advertises, so the source does not show that UDP from that member works. But a tunnel names its
// sender, who sends each packet both ways. Without comparing them, a tunnel to such a member would
// never close.
type translatedPackets struct {
	mu        sync.Mutex // guards the fields below
	checksums [maxTranslatedPackets]uint32
	next      int
}

func (p *translatedPackets) add(packet []byte) {
	sum := checksum(packet)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checksums[p.next] = sum
	p.next = (p.next + 1) % maxTranslatedPackets
}

// take reports whether the packet has arrived over UDP, and forgets it.
func (p *translatedPackets) take(packet []byte) bool {
	sum := checksum(packet)
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.checksums[:], sum)
	if i < 0 {
		return false
	}
	p.checksums[i] = 0
	return true
}

// checksum is never 0, which marks a free place.
func checksum(packet []byte) uint32 {
	h := fnv.New32a()
	_, _ = h.Write(packet) // a hash accepts all writes
	return h.Sum32() | 1
}
