package membership

import (
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
	"github.com/rs/zerolog"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/membership/internal/lag"
	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

// delegate receives the callbacks of memberlist.
//
// memberlist holds its lock during calls about members. A call of memberlist's methods from there
// would deadlock. memberlist modifies the nodes that it passes later, so their fields are copied.
// Node.State must not be used: memberlist keeps the state in another field.
//
// There is no memberlist.MergeDelegate. It could only refuse all members of a push-pull at once, so
// a single forged member could keep clusters apart. NotifyAlive refuses members one by one.
// memberlist neither probes nor gossips about members that were refused.
type delegate struct{ *state }

// state is what the delegate records, and the goroutines of a Cluster act on. It has no way to call
// memberlist.
type state struct {
	cfg          Config
	log          *boundedLog
	table        *table
	broadcasts   *broadcasts
	ackRequests  *ackRequests
	forwards     *forwards
	reports      *reachReports
	connectQueue *connectQueue
	ownAddr      *ownAddrCheck
	id           *identity
	processes    *processTable
	lag          *lag.Meter

	// announcedMeta has this member's metadata as memberlist now sends them, as a string. Reading
	// them from memberlist would be a race.
	announcedMeta atomic.Value

	refused, conflicts, strangers atomic.Uint64 // see Stats

	rejected rejectedSenders
}

func newState(cfg Config, self Member, id *identity) *state {
	s := &state{
		cfg:          cfg,
		log:          newBoundedLog(cfg.Logger),
		table:        newTable(self, cfg.MaxMembers),
		ackRequests:  newAckRequests(),
		forwards:     newForwards(),
		reports:      newReachReports(),
		connectQueue: newConnectQueue(),
		ownAddr:      newOwnAddrCheck(cfg.Connect != nil),
		id:           id,
		processes:    newProcessTable(cfg.MaxMembers),
		lag:          lag.NewMeter(cfg.Profile.ProbeTimeout),
	}
	s.broadcasts = &broadcasts{memberlist.TransmitLimitedQueue{NumNodes: s.table.size, RetransmitMult: cfg.Profile.RetransmitMult}}
	return s
}

// NodeMeta returns the metadata of this member. memberlist panics if they exceed its limit, which
// encodeMeta enforces.
func (d *delegate) NodeMeta(int) []byte {
	meta, _ := encodeMeta(d.table.selfMember())
	return meta
}

// NotifyAlive refuses announcements of members that no member of this cluster would make.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == d.table.selfMember().Name {
		// memberlist refutes false announcements of this member, but only if they are accepted
		// here.
		return d.handleOwnName(n)
	}
	m, err := d.decodeNode(n)
	if err == nil {
		err = checkProtocol(n)
	}
	if err == nil && !d.table.hasRoom(n.Name) {
		err = errors.New("the cluster has reached its maximum number of members")
	}
	if err != nil {
		d.refused.Add(1)
		name := clip.Text(m.Name, maxNameBytes)
		d.log.once(fmt.Sprintf("refused %q %x", name, m.Boot), logEvent{
			level: zerolog.WarnLevel, text: "rejected a member", name: name, addr: m.GossipAddr, err: err,
		})
	}
	return err
}

// handleOwnName handles an announcement of a member with this one's name. If it returns an error,
// memberlist does not refute the announcement.
func (d *delegate) handleOwnName(n *memberlist.Node) error {
	m, err := d.decodeNode(n)
	self := d.table.selfMember()
	switch {
	case err != nil: // an invalid announcement claims nothing
	case m.GossipAddr != self.GossipAddr:
		d.processes.noteClaimant(m)
		d.table.noteClaimant(m)
	case m.Boot == self.Boot:
		d.table.noteKnown()
	default: // usually the previous run of this member
		switch d.ownAddr.stateFor(m) {
		case ownAddrTaken:
			d.table.noteClaimant(m)
			return errOwnAddrUnclear
		case ownAddrUnknown:
			return errOwnAddrUnclear // it will be repeated soon
		}
	}
	return nil
}

func (d *delegate) decodeNode(n *memberlist.Node) (Member, error) {
	return decodeMember(n.Name, n.Addr, n.Port, n.Meta, d.cfg.AllowForeignHTTP)
}

// checkProtocol refuses members with another protocol version. memberlist requires that the version
// ranges of all known members overlap, so one such member would make all push-pulls fail.
func checkProtocol(n *memberlist.Node) error {
	gossip := n.PMin <= protocolVersion && n.PMax >= protocolVersion && n.PCur == protocolVersion
	if !gossip || n.DMin != 0 || n.DCur != 0 {
		return errors.New("incompatible gossip protocol version")
	}
	return nil
}

// NotifyUpdate is called when the metadata of a member change, because it drains or has restarted.
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.NotifyJoin(n) }

// NotifyJoin is called when a member appears, for the first time or again.
func (d *delegate) NotifyJoin(n *memberlist.Node) {
	if n.Name == d.table.selfMember().Name {
		d.announcedMeta.Store(string(n.Meta)) // the table itself has the rest
		return
	}
	if m, err := d.decodeNode(n); err == nil { // NotifyAlive has refused invalid ones
		d.processes.put(m)
		d.table.put(m)
		if m.mayHaveAddrOf(d.table.selfMember()) {
			d.connectQueue.add(m.Name, connectRequest{boot: m.Boot})
		}
	}
}

// NotifyLeave is called when a member has left or failed. memberlist does not distinguish these;
// see handleLeaveIntent.
func (d *delegate) NotifyLeave(n *memberlist.Node) {
	d.processes.noteGone(n.Name)
	d.table.remove(n.Name)
}

// NotifyConflict is called when a member announces a name that a member at another address has.
func (d *delegate) NotifyConflict(holder, claimant *memberlist.Node) {
	self := d.table.selfMember()
	at, from := nodeAddr(holder), nodeAddr(claimant)
	event := logEvent{
		level: zerolog.WarnLevel, name: claimant.Name, addr: from, holder: at,
		text: "rejected a member whose name is already in use; it can join once the member with that name has left or failed",
	}
	if holder.Name == self.Name {
		// announceLoop finds out which of them keeps it.
		event.text = "another member has the same name as this member; member names must be unique"
	} else if m, err := d.decodeNode(claimant); err == nil { // NotifyAlive has refused invalid ones
		d.processes.noteClaimant(m)
	}
	d.conflicts.Add(1)
	d.log.once(fmt.Sprintf("conflict %q %s %s", claimant.Name, at, from), event)
}

func nodeAddr(n *memberlist.Node) string {
	ip, _ := netip.AddrFromSlice(n.Addr)
	return netip.AddrPortFrom(ip.Unmap(), n.Port).String()
}

// LocalState returns what this member sends in a push-pull, besides the list of members.
func (d *delegate) LocalState(joins bool) []byte {
	state := encodeNews(&pb.News{Cluster: d.id.cluster.Load(), Departures: d.table.departures()})
	if joins {
		return append(append(state, d.ownAddr.nonceMessage()...), httpLineEnd...)
	}
	return state
}

// MergeRemoteState is called with the LocalState of another member.
func (d *delegate) MergeRemoteState(b []byte, _ bool) { d.NotifyMsg(b) }

// GetBroadcasts returns messages for a packet that has limit bytes left.
func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.broadcasts.queue.GetBroadcasts(overhead, limit)
}

// NotifyMsg is called with a broadcast of another member.
func (d *delegate) NotifyMsg(b []byte) {
	if err := d.handleNews(b); err != nil {
		d.refused.Add(1)
		d.log.once("news", logEvent{level: zerolog.WarnLevel, text: "rejected an invalid gossip message", err: err})
	}
}

// handleNews handles a message of another member, which may be forged.
func (d *delegate) handleNews(b []byte) error {
	var news pb.News
	// Otherwise, unknown fields of any length would be queued and passed on.
	options := proto.UnmarshalOptions{DiscardUnknown: true}
	if err := options.Unmarshal(b, &news); err != nil {
		return fmt.Errorf("failed to decode the message: %w", err)
	}
	d.id.mergeCluster(news.Cluster)
	for _, intent := range news.Departures {
		if d.table.handleLeaveIntent(string(intent.GetName()), intent.GetBoot(), intent.GetLeft()) {
			d.broadcasts.addLeaveIntent(intent)
		}
	}
	for _, request := range news.Greetings {
		d.ackRequests.add(string(request.GetName()), ackRequest{request.GetBoot(), request.GetNumber(), string(request.GetVia())})
	}
	for _, message := range news.Forwards {
		d.forwards.add(message)
	}
	for _, ack := range news.Answers {
		d.table.handleAck(ack)
	}
	for _, r := range news.ReachRequests {
		if d.ownAddr.handleNonce(r.GetNumber()) {
			continue
		}
		d.connectQueue.add(string(r.GetName()), connectRequest{r.GetBoot(), r.GetNumber(), r.GetUnanswered()})
	}
	for _, r := range news.ReachReports {
		if r.GetBoot() != d.table.selfMember().Boot {
			continue
		}
		if took, ok := d.reports.takeTime(r); ok {
			d.lag.Answered(took)
		}
		d.reports.add(r)
	}
	return nil
}

func encodeNews(news *pb.News) []byte {
	b, _ := proto.Marshal(news) // fails only for strings of invalid UTF-8, and News has no strings
	return b
}

// broadcasts queues messages for all members. They are sent in the free space of memberlist's
// packets, as often as memberlist sends its own.
type broadcasts struct {
	queue memberlist.TransmitLimitedQueue // has its own lock
}

// add queues a message, which replaces an older one with the same key. The channel is closed once
// the message was sent often enough, or was replaced.
func (q *broadcasts) add(key string, news *pb.News) <-chan struct{} {
	item := broadcast{key, encodeNews(news), make(chan struct{})}
	q.queue.QueueBroadcast(item)
	return item.sent
}

// addLeaveIntent is add for the message that a member is about to leave, or has left.
func (q *broadcasts) addLeaveIntent(d *pb.Departure) <-chan struct{} {
	return q.add("departure "+string(d.GetName()), &pb.News{Departures: []*pb.Departure{d}})
}

// broadcast is a queued message.
type broadcast struct {
	key     string
	payload []byte
	sent    chan struct{}
}

var _ memberlist.NamedBroadcast = broadcast{}

// Name returns the key. The queue replaces an older broadcast with the same name.
func (b broadcast) Name() string { return b.key }

// Message returns the bytes to send.
func (b broadcast) Message() []byte { return b.payload }

// Finished is called once, when the broadcast leaves the queue.
func (b broadcast) Finished() { close(b.sent) }

// Invalidates is part of memberlist.Broadcast. The queue uses Name instead.
func (broadcast) Invalidates(memberlist.Broadcast) bool { return false }
