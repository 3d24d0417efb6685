package view

import (
	"encoding/json"
	"fmt"
)

// Peer is an identity, and the address at which its process receives messages.
type Peer struct {
	ID   ID `json:",omitzero"` // zero for whoever listens at Addr
	Addr string
}

// Message is what one process sends to another. At most one of its pointers is set.
type Message struct {
	From, To Peer

	// These are between any two processes.
	Hello  *Hello    `json:",omitzero"`
	Invite *Standing `json:",omitzero"` // a leader offers to admit the receiver
	Join   *Join     `json:",omitzero"`

	// The others are between the members of the view with the tag View. Each also spreads the
	// sender's Progress, which may be all that a message has.
	View     uint64   `json:",omitzero"`
	Progress Progress `json:",omitzero"`

	Beat   *Beat   `json:",omitzero"`
	Ack    *Ack    `json:",omitzero"`
	Grant  *Grant  `json:",omitzero"`
	Status *Status `json:",omitzero"`

	Prepare  *Ballot   `json:",omitzero"` // asks the members to ignore lower ballots
	Promise  *Promise  `json:",omitzero"`
	Outbid   *Ballot   `json:",omitzero"` // answers a Prepare with a higher ballot
	Accept   *Proposal `json:",omitzero"`
	Accepted *Ballot   `json:",omitzero"`
}

// IsAnswer reports whether the message answers a greeting. The host must return it in the reply to
// that greeting, because the sender may be unreachable. It must send all other messages on
// connections of its own, so that a member stays in the view only if it can connect both ways.
func (m *Message) IsAnswer() bool { return m.Hello != nil && m.Hello.Answers }

// Hello spreads views and evidence, and lets clusters find each other.
type Hello struct {
	Asks    bool `json:",omitzero"` // the sender wants an answer
	Answers bool `json:",omitzero"`
	Hops    int  `json:",omitzero"` // the number of greetings that have led to this one

	Standing Standing
	Knows    uint64 `json:",omitzero"` // the tag of the last view of Node.shared
	Exited   []ID   `json:",omitzero"`

	// Log has the sender's Node.shared, if the receiver may lack it. Progress is about that.
	Log      *Log     `json:",omitzero"`
	Progress Progress `json:",omitzero"`
}

// Standing describes the cluster of a process, so that two processes can tell which must yield.
type Standing struct {
	Cluster uint64
	Number  uint64
	Born    int64
	Size    int
	Leader  Peer

	Established bool `json:",omitzero"` // see Node.isEstablished
	HasPast     bool `json:",omitzero"` // the process serves, or has been in a cluster that did
	Working     bool `json:",omitzero"` // its lease rounds succeed
	Stuck       bool `json:",omitzero"` // they have failed for a long time
	Applying    bool `json:",omitzero"` // the process has asked to join another cluster
}

// Join accepts an invitation.
type Join struct {
	Cluster uint64
	Profile Profile
	Wrote   Moment `json:",omitzero"` // see founding.wrote
}

// Beat begins a lease round.
type Beat struct {
	Sent     Time // by the leader's clock; it identifies the round
	Complete bool `json:",omitzero"` // all members have answered lately
	Founding bool `json:",omitzero"` // the leader is about to found the cluster
}

// Ack answers a Beat.
type Ack struct {
	Beat   Time // echoes Beat.Sent
	Stamp  Time // the member's clock
	Vote   bool `json:",omitzero"` // the member has accepted no successor of the view
	Status Status
}

// Grant is a lease. Its times are by the receiver's clock.
type Grant struct {
	Stamp Time // echoes Ack.Stamp
	Began Time // the view had no successor at this time, or at a later one
}

// Status is what a leader needs to know of a member. It is sent when it changes, and in each Ack.
type Status struct {
	Serial      uint64   // orders the statuses of a process
	Sealed      uint64   `json:",omitzero"` // the last view that it has sealed
	Transferred uint64   `json:",omitzero"` // the last view for which it has moved its entries
	Leaving     bool     `json:",omitzero"` // it wants to leave
	Drained     bool     `json:",omitzero"` // it is leaving, and has given up its entries and lease
	Stance      Stance   `json:",omitzero"`
	Committed   bool     `json:",omitzero"` // it has got a Beat with Founding in this view
	Profile     *Profile `json:",omitzero"` // if it differs from that in the view
	Exited      []ID     `json:",omitzero"`
}

// Ballot orders the attempts to decide the successor of one view.
type Ballot struct {
	Round    uint64
	Proposer ID
}

// Proposal is a successor that a member has proposed.
type Proposal struct {
	Ballot Ballot
	Change Change
}

// Promise answers a Prepare.
type Promise struct {
	Ballot    Ballot
	Accepted  *Proposal `json:",omitzero"` // the last that the member has accepted
	Witnessed bool      `json:",omitzero"` // see evidence.witnessed
	Stranded  bool      `json:",omitzero"` // see lease.stranded
}

// Encode returns the bytes of a message.
func (m *Message) Encode() []byte {
	data, _ := json.Marshal(m) // no field can fail
	return data
}

// Decode is the inverse of [Message.Encode].
func Decode(data []byte) (Message, error) {
	var m Message
	if err := json.Unmarshal(data, &m); err != nil {
		return Message{}, fmt.Errorf("view: malformed message: %w", err)
	}
	return m, nil
}

// encodedMember is a Member whose groups may be those of an earlier one in its list.
type encodedMember struct {
	Member
	GroupsOf int `json:",omitzero"` // one more than the index of that member
}

// MarshalJSON implements json.Marshaler.
func (ms Members) MarshalJSON() ([]byte, error) {
	encoded := make([]encodedMember, len(ms))
	first := make(map[Groups]int)
	for i, m := range ms {
		encoded[i] = encodedMember{m, first[m.Groups]}
		if encoded[i].GroupsOf == 0 {
			first[m.Groups] = i + 1
		} else {
			encoded[i].Groups = ""
		}
	}
	return json.Marshal(encoded)
}

// UnmarshalJSON implements json.Unmarshaler.
func (ms *Members) UnmarshalJSON(data []byte) error {
	var encoded []encodedMember
	if err := json.Unmarshal(data, &encoded); err != nil {
		return err
	}
	*ms = nil
	for i, m := range encoded {
		if m.GroupsOf < 0 || m.GroupsOf > i {
			return fmt.Errorf("member %d refers to the groups of member %d", i+1, m.GroupsOf)
		}
		if m.GroupsOf > 0 {
			m.Groups = (*ms)[m.GroupsOf-1].Groups
		}
		*ms = append(*ms, m.Member)
	}
	return nil
}
