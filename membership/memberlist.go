package membership

import (
	"log"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership/internal/gossipnet"
	"github.com/p2pcache/p2pcache/membership/internal/lag"
)

// Settings of memberlist that are not part of a Profile.
const (
	// nameReclaimTime is how long a name must be dead before a member at another address may use
	// it. It must be tiny: a member that waits for its name hears of the death by gossip, and at
	// once announces its new address. If others refused that, the next chance would be a push-pull
	// interval away. Zero would mean never.
	nameReclaimTime = time.Millisecond

	// gossipToDeadProbes times Profile.ProbeInterval is how long dead members still receive gossip,
	// so that they can object. That gossip is then missing elsewhere. With 30 s, and a process that
	// crashed and restarted under new names once a second, some live members got news seconds late.
	// Members that object later are found by rejoinLoop.
	gossipToDeadProbes = 20

	// sentPacketBytes is the size up to which packets are filled. With the headers of IPv6 and UDP,
	// they fit IPv6's minimum MTU, so no overlay network drops or fragments them. The longest
	// announcement of a member takes 900 bytes, and fits beside the longest label.
	sentPacketBytes = 1280 - 40 - 8

	// uncountedBytes is by how much memberlist exceeds its UDPBufferSize. It counts the label and
	// the encryption, but neither its checksum, nor the length of a probe that has gossip added.
	uncountedBytes = 5 + 2

	// packetQueueDepth is how many packets may wait to be handled, at up to
	// gossipnet.MaxPacketBytes each.
	packetQueueDepth = 1024

	// protocolVersion is the version of memberlist's protocol that all members speak.
	protocolVersion = memberlist.ProtocolVersion2Compatible

	// maxAwarenessMult is how many times slower, at most, a member probes others if it finds itself
	// slow.
	maxAwarenessMult = 8

	// If a member does not answer a probe in time, indirectProbes others are asked to probe it.
	// That takes four packets each, which can keep all members so busy that each probe is late. So
	// only indirectProbesInLag are asked while there is a lag.
	indirectProbes      = 3
	indirectProbesInLag = 1

	// If a member is cut off from most others, three random ones may all fail to reach it, and it
	// would take healthy members for dead in turn. So the ends of cut links ask many more.
	indirectProbesIfCut = 32
)

// memberlistConfig returns the configuration of memberlist for this member.
func (c *Cluster) memberlistConfig() *memberlist.Config {
	d, t, p := &delegate{c.state}, c.transport, c.cfg.Profile
	l := memberlist.DefaultLANConfig()
	l.Name = c.cfg.Name
	l.Label = c.cfg.Label
	l.Keyring = c.keys.ring
	l.Transport = t // it also supplies the advertised address
	l.BindAddr, l.BindPort = t.Bound().Addr().String(), int(t.Bound().Port())
	l.ProtocolVersion = protocolVersion
	l.Delegate, l.Events, l.Alive, l.Conflict = d, d, d, d
	probes := probeWatcher{l, d.lag, c.cfg.HasCutLinks}
	l.Ping, l.DisableTcpPingsForNode = probes, probes.onLateProbe
	l.Logger = log.New(c.gossipLog, "", 0)
	// MetricLabels must stay nil: memberlist appends to it from many goroutines at once.

	l.ProbeInterval, l.ProbeTimeout = p.ProbeInterval, p.ProbeTimeout
	l.GossipInterval, l.GossipNodes = p.GossipInterval, p.GossipNodes
	l.PushPullInterval = p.PushPullInterval
	l.RetransmitMult = p.RetransmitMult
	l.SuspicionMult, l.SuspicionMaxTimeoutMult = p.SuspicionMult, p.SuspicionMaxMult
	l.IndirectChecks = indirectProbes
	l.AwarenessMaxMultiplier = maxAwarenessMult
	l.DeadNodeReclaimTime = nameReclaimTime
	l.GossipToTheDeadTime = gossipToDeadProbes * p.ProbeInterval
	l.TCPTimeout = gossipnet.StreamTimeout
	l.UDPBufferSize = sentPacketBytes - gossipnet.EnvelopeBytes - uncountedBytes
	l.HandoffQueueDepth = packetQueueDepth
	// Compression allocates 64 KiB for each packet, and most packets are probes of 50 bytes.
	l.EnableCompression = false
	return l
}

// probeWatcher measures the probes of memberlist, and adapts them to the lag.
//
// memberlist has no call that changes its configuration. But only its goroutine for probes reads
// IndirectChecks, and that goroutine calls NotifyPingComplete and onLateProbe.
type probeWatcher struct {
	config      *memberlist.Config
	lag         *lag.Meter
	hasCutLinks func() bool // may be nil
}

// AckPayload returns what this member adds to its answer to a probe: nothing.
func (probeWatcher) AckPayload() []byte { return nil }

// NotifyPingComplete is called when a member has answered a probe in time.
func (w probeWatcher) NotifyPingComplete(_ *memberlist.Node, took time.Duration, _ []byte) {
	w.lag.Answered(took)
	w.adaptNextProbe()
}

// onLateProbe is called when a probe has timed out. It returns false to have it repeated over TCP.
func (w probeWatcher) onLateProbe(string) (skipTCP bool) {
	w.adaptNextProbe()
	return false
}

func (w probeWatcher) adaptNextProbe() {
	switch {
	case w.hasCutLinks != nil && w.hasCutLinks():
		w.config.IndirectChecks = indirectProbesIfCut
	case w.lag.IsNoticeable():
		w.config.IndirectChecks = indirectProbesInLag
	default:
		w.config.IndirectChecks = indirectProbes
	}
}

// gossipLog receives the log lines of memberlist, such as "[WARN] memberlist: text", and logs them
// at debug level. This package has its own log lines about members and strangers.
type gossipLog struct {
	log    *boundedLog
	silent atomic.Bool // set at Close, after which a timer of memberlist may still log
}

// Lags reports whether this member's timers or its peers' responses are so delayed that healthy
// members could be declared dead. Callers should postpone background work while it returns true.
func (c *Cluster) Lags() bool { return c.lag.IsHigh() }

// Write logs one line. memberlist may hold its lock.
func (g *gossipLog) Write(line []byte) (int, error) {
	if !g.silent.Load() {
		text := printable(string(line), maxLoggedError)
		g.log.line(zerolog.DebugLevel, gossipEvent, manyLines, func(e *zerolog.Event) { e.Str("gossip", text).Msg(summarize(text)) })
	}
	return len(line), nil
}

// gossipEvent is the message for a line of memberlist that has none in gossipMessages.
const gossipEvent = "gossip protocol event"

// gossipMessages has messages for the usual lines of memberlist, by how their texts begin.
var gossipMessages = []struct{ start, message string }{
	{"Initiating push/pull sync", "synchronizing gossip state with another member"},
	{"Stream connection from", "accepted a gossip connection"},
	{"failed to join", "failed to synchronize gossip state with a seed or member"},
	{"Push/Pull with", "failed to synchronize gossip state with a seed or member"},
	{"Failed UDP ping", "a member did not answer a UDP probe; trying TCP and indirect probes"},
	{"Failed fallback TCP ping", "a member did not answer a TCP probe"},
	{"Was able to connect to", "a member answered a TCP probe, but no UDP probe"},
	{"Suspect ", "a member did not answer any probe, and is suspected of having failed"},
	{"Marking ", "a suspected member did not respond in time, and is marked as failed"},
	{"Refuting a suspect", "another member suspects that this member has failed; announcing that it is alive"},
	{"Refuting a dead", "another member has marked this member as failed; announcing that it is alive"},
	{"Refuting an alive", "received outdated gossip about this member; announcing its current state"},
	{"Conflicting address for", "a member name was announced with two different addresses"},
}

// summarize returns the message for a line of memberlist.
func summarize(line string) string {
	_, text, _ := strings.Cut(line, "memberlist: ")
	for _, known := range gossipMessages {
		if strings.HasPrefix(text, known.start) {
			return known.message
		}
	}
	return gossipEvent
}
