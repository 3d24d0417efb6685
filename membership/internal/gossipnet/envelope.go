package gossipnet

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
)

// Envelope says for whom a packet or stream is meant. An address alone does not, because another
// process may have it by now.
//
// An envelope comes before the label: envelopeMessage, and then Process and Cluster in eight bytes
// each. On a stream, a count in one byte and the Seeds in four bytes each follow. Members without
// envelopes refuse what has one. It is not encrypted: it keeps out mistakes, and the key keeps out
// strangers.
type Envelope struct {
	Process uint64   // ID of the receiver's process; 0 if the sender does not know it
	Cluster uint64   // ID of the sender's cluster
	Seeds   []uint32 // hashes of addresses that are, or were, in the sender's cluster
}

const (
	// envelopeMessage is no type of a message in memberlist's protocol. It is also the whole answer
	// to a stream whose envelope is refused.
	envelopeMessage = 246

	// EnvelopeBytes is the length of the envelope of a packet.
	EnvelopeBytes = 17

	// MaxEnvelopeSeeds is how many of Envelope.Seeds are sent. The rest are left out.
	MaxEnvelopeSeeds = 255
)

// ErrOtherCluster says that the member at an address has refused the envelope of a stream.
var ErrOtherCluster = errors.New("the address belongs to a member of another cluster")

// wrapPacket returns a packet with e before it.
func (e Envelope) wrapPacket(packet []byte) []byte {
	b := append(make([]byte, 0, EnvelopeBytes+len(packet)), envelopeMessage)
	b = binary.BigEndian.AppendUint64(b, e.Process)
	b = binary.BigEndian.AppendUint64(b, e.Cluster)
	return append(b, packet...)
}

// streamHead returns e as the beginning of a stream.
func (e Envelope) streamHead() []byte {
	seeds := e.Seeds[:min(len(e.Seeds), MaxEnvelopeSeeds)]
	b := e.wrapPacket([]byte{byte(len(seeds))})
	for _, seed := range seeds {
		b = binary.BigEndian.AppendUint32(b, seed)
	}
	return b
}

// unwrapPacket returns the envelope of a packet, or nil if it has none, and the rest.
func unwrapPacket(b []byte) (*Envelope, []byte) {
	if len(b) <= EnvelopeBytes || b[0] != envelopeMessage {
		return nil, b
	}
	return &Envelope{Process: binary.BigEndian.Uint64(b[1:]), Cluster: binary.BigEndian.Uint64(b[9:])}, b[EnvelopeBytes:]
}

// readEnvelope reads the envelope of a stream, after its first byte.
func readEnvelope(r io.Reader) (*Envelope, error) {
	head := [EnvelopeBytes + 1]byte{envelopeMessage}
	if _, err := io.ReadFull(r, head[1:]); err != nil {
		return nil, err
	}
	e, count := unwrapPacket(head[:])
	e.Seeds = make([]uint32, count[0])
	return e, binary.Read(r, binary.BigEndian, e.Seeds)
}

// filterStream checks a stream that another member has opened, or the answer on one that this
// member has opened. An envelope is judged last, so that only a sender with the label and the key
// can have it admitted.
func (t *Transport) filterStream(st *stream) (io.Reader, error) {
	src, first := countedConn{st}, make([]byte, 1)
	if _, err := io.ReadFull(src, first); err != nil {
		return nil, err
	}
	if first[0] != envelopeMessage {
		return t.cfg.Filter.Stream(peekedConn{src, io.MultiReader(bytes.NewReader(first), src)}, st.incoming)
	}
	if !st.incoming {
		return nil, ErrOtherCluster
	}
	e, err := readEnvelope(src)
	if err != nil {
		return nil, err
	}
	if e.Process == whichProcess {
		return nil, t.tellProcess(st, e.Cluster)
	}
	r, err := t.cfg.Filter.Stream(src, st.incoming)
	if err != nil || t.cfg.Admit(ipOf(st.RemoteAddr()), *e) {
		return r, err
	}
	if _, err := st.Write([]byte{envelopeMessage}); err == nil {
		// A connection that is closed with unread data is reset, and the answer may be lost.
		_, _ = io.Copy(io.Discard, r)
	}
	return nil, ErrOtherCluster
}

// peekedConn is a countedConn whose beginning is read a second time.
type peekedConn struct {
	countedConn
	all io.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.all.Read(b) }
