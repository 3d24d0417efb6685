package caller

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

// This file has a codec of its own for memcached's binary protocol. The history needs the status of
// each reply, and no call may be repeated behind the caller's back.

const (
	requestMagic = 0x80
	replyMagic   = 0x81
	opcodeNoop   = 0x0a

	// maxBody is far more than any value has. A wrong length must not take the machine's memory.
	maxBody = 64 << 20
	// day is an expiry time, in seconds, that no run reaches.
	day = 86400
	// noInitialValue is the expiry time with which incr and decr do not create a missing key.
	noInitialValue = math.MaxUint32
)

// The statuses that tell what a command did. With any other, such as "internal error" (0x84) or
// "busy" (0x85), the outcome is unknown.
const (
	statusOK        = 0x00
	statusNotFound  = 0x01
	statusExists    = 0x02
	statusNotStored = 0x05
	statusNotNumber = 0x06
)

// inBinary returns a command of the binary protocol.
func inBinary(name string, op history.Op, opcode byte) command {
	return command{name: "binary " + name, op: op, binary: true, opcode: opcode}
}

// quietly returns the quiet form of a command.
func (c command) quietly(opcode byte) command {
	c.name, c.opcode, c.quiet = c.name+"q", opcode, true
	return c
}

func (c command) expiring(seconds uint32) command {
	c.expiry = seconds
	return c
}

var (
	binaryGet       = inBinary("get", history.Get, 0x00)
	binaryGetKey    = inBinary("getk", history.Get, 0x0c)
	binarySet       = inBinary("set", history.Set, 0x01)
	binaryCAS       = inBinary("cas", history.CompareAndSwap, 0x01)
	binaryAdd       = inBinary("add", history.Add, 0x02)
	binaryReplace   = inBinary("replace", history.Replace, 0x03)
	binaryDelete    = inBinary("delete", history.Delete, 0x04)
	binaryCASDelete = inBinary("cas delete", history.CompareAndDelete, 0x04)
	binaryFlush     = inBinary("flush", history.RemovePrefix, 0x08)
	binaryAppend    = inBinary("append", history.Append, 0x0e)
	binaryPrepend   = inBinary("prepend", history.Prepend, 0x0f)
	binaryGAT       = inBinary("gat", history.GetAndTouch, 0x1d).expiring(day)

	quietDelete = binaryDelete.quietly(0x14)
)

// binaryForms has the binary commands that do the same as a text command. The quiet forms of incr
// and decr are missing, because the history needs the number that they do not return.
var binaryForms = map[command][]command{
	get:        {binaryGet, binaryGet.quietly(0x09)},
	gets:       {binaryGetKey, binaryGetKey.quietly(0x0d)},
	set:        {binarySet, binarySet.quietly(0x11)},
	cas:        {binaryCAS, binaryCAS.quietly(0x11)},
	add:        {binaryAdd, binaryAdd.quietly(0x12)},
	replace:    {binaryReplace, binaryReplace.quietly(0x13)},
	deleteKey:  {binaryDelete, quietDelete},
	metaDelete: {binaryCASDelete, binaryCASDelete.quietly(0x14)},
	flushAll:   {binaryFlush, binaryFlush.quietly(0x18)},
	appendTo:   {binaryAppend, binaryAppend.quietly(0x19)},
	prependTo:  {binaryPrepend, binaryPrepend.quietly(0x1a)},
	gat:        {binaryGAT},
	gats:       {binaryGAT.quietly(0x1e)},
	touch:      {inBinary("touch", history.Touch, 0x1c).expiring(day)},
	incr:       {inBinary("incr", history.Increment, 0x05).expiring(noInitialValue)},
	decr:       {inBinary("decr", history.Decrement, 0x06).expiring(noInitialValue)},
}

// header begins each request and each reply.
type header struct {
	Magic, Opcode byte
	KeyLength     uint16
	ExtrasLength  byte
	DataType      byte
	Status        uint16
	BodyLength    uint32
	Opaque        uint32 // the reply repeats that of the request
	CAS           uint64
}

// packet is a reply.
type packet struct {
	header
	value []byte
}

// ProbeBinary returns an error unless a server answers a noop in the binary protocol.
func ProbeBinary(address string) error {
	conn, err := dial(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, _, err = conn.exchangePacket(command{opcode: opcodeNoop}, history.Call{}, 0)
	return err
}

func (c *caller) exchangeBinary(cmd command, call history.Call) (history.Outcome, string, error) {
	if err := c.connect(&c.binary); err != nil {
		return history.Unknown, "", err
	}
	var casNumber uint64
	if cmd.compares() {
		casNumber = c.read[call.Key].cas
	}
	outcome, got, err := c.binary.exchangePacket(cmd, call, casNumber)
	if err != nil {
		c.disconnect()
		return history.Unknown, "", err
	}
	// The cas number in the reply to a write must belong to the value that was written.
	switch {
	case got.cas == 0:
	case got.value != "":
		c.read[call.Key] = got
	case cmd.storesValue():
		c.read[call.Key] = version{call.Value, got.cas}
	}
	return outcome, got.value, nil
}

// exchangePacket sends a command. A noop follows a quiet one, and its reply ends the call.
func (c *connection) exchangePacket(cmd command, call history.Call, casNumber uint64) (history.Outcome, version, error) {
	c.opaque++
	h := header{Opcode: cmd.opcode, Opaque: c.opaque, CAS: casNumber}
	request := appendRequest(nil, h, extras(cmd, call), call.Key, expand(call.Value))
	if cmd.quiet {
		request = appendRequest(request, header{Opcode: opcodeNoop, Opaque: c.opaque}, nil, "", "")
	}
	_ = c.SetDeadline(time.Now().Add(timeout)) // if this fails, so does the write
	if _, err := c.Write(request); err != nil {
		return history.Unknown, version{}, err
	}
	reply, err := c.readReplyTo(cmd)
	if err != nil {
		return history.Unknown, version{}, err
	}
	return reply.outcome(cmd)
}

func appendRequest(b []byte, h header, extras []byte, key, value string) []byte {
	h.Magic, h.KeyLength, h.ExtrasLength = requestMagic, uint16(len(key)), byte(len(extras))
	h.BodyLength = uint32(len(extras) + len(key) + len(value))
	b, _ = binary.Append(b, binary.BigEndian, h) // fails only for types without a fixed size
	return append(append(append(b, extras...), key...), value...)
}

func extras(cmd command, call history.Call) []byte {
	var before []byte // the expiry time
	switch {
	case cmd.storesValue():
		before = make([]byte, 4) // flags
	case cmd.op == history.Increment, cmd.op == history.Decrement:
		before = binary.BigEndian.AppendUint64(nil, call.Delta)
		before = binary.BigEndian.AppendUint64(before, 0) // initial value
	case cmd.op != history.Touch && cmd.op != history.GetAndTouch:
		return nil
	}
	return binary.BigEndian.AppendUint32(before, cmd.expiry)
}

// readReplyTo reads the reply to a command. If a quiet one has none, it returns what that means: a
// miss for a read, and success for a write.
func (c *connection) readReplyTo(cmd command) (packet, error) {
	reply, err := readPacket(c.replies)
	switch {
	case err != nil:
		return packet{}, err
	case cmd.quiet && reply.answers(opcodeNoop, c.opaque):
		if cmd.op == history.Get || cmd.op == history.GetAndTouch {
			return packet{header: header{Status: statusNotFound}}, nil
		}
		return packet{}, nil
	case !reply.answers(cmd.opcode, c.opaque):
		return packet{}, fmt.Errorf("a reply to another request: %+v", reply.header)
	case !cmd.quiet:
		return reply, nil
	}
	noop, err := readPacket(c.replies)
	if err == nil && !noop.answers(opcodeNoop, c.opaque) {
		err = fmt.Errorf("a reply to another request than the noop: %+v", noop.header)
	}
	return reply, err
}

func readPacket(replies *bufio.Reader) (p packet, err error) {
	// A server that has only the text protocol may send less than a header.
	if first, err := replies.Peek(1); err == nil && first[0] != replyMagic {
		line, _ := replies.ReadString('\n')
		return packet{}, fmt.Errorf("reply %.200q", line)
	}
	if err := binary.Read(replies, binary.BigEndian, &p.header); err != nil {
		return packet{}, err
	}
	valueAt := uint32(p.ExtrasLength) + uint32(p.KeyLength)
	if p.Magic != replyMagic || p.BodyLength < valueAt || p.BodyLength > maxBody {
		return packet{}, fmt.Errorf("a reply has the header %+v", p.header)
	}
	body := make([]byte, p.BodyLength)
	_, err = io.ReadFull(replies, body)
	p.value = body[valueAt:]
	return p, err
}

// answers reports whether this is the reply to a request. A noop cannot fail.
func (p packet) answers(opcode byte, opaque uint32) bool {
	return p.Opcode == opcode && p.Opaque == opaque && (opcode != opcodeNoop || p.Status == statusOK)
}

// outcome translates a reply. For add and replace, the binary protocol has other statuses than
// "not stored".
func (p packet) outcome(cmd command) (history.Outcome, version, error) {
	switch {
	case p.Status == statusOK:
		got, err := p.version(cmd)
		return history.OK, got, err
	case p.Status == statusNotStored,
		p.Status == statusExists && cmd.op == history.Add,
		p.Status == statusNotFound && cmd.op == history.Replace:
		return history.NotStored, version{}, nil
	case p.Status == statusNotFound:
		return history.NotFound, version{}, nil
	case p.Status == statusExists:
		return history.Conflict, version{}, nil
	case p.Status == statusNotNumber:
		return history.NotNumber, version{}, nil
	}
	return history.Unknown, version{}, fmt.Errorf("status %#04x: %.200q", p.Status, p.value)
}

func (p packet) version(cmd command) (version, error) {
	if cmd.op != history.Increment && cmd.op != history.Decrement {
		return version{abbreviate(p.value), p.CAS}, nil
	}
	if len(p.value) != 8 {
		return version{}, errors.New("the number in a reply does not have 8 bytes")
	}
	return version{strconv.FormatUint(binary.BigEndian.Uint64(p.value), 10), p.CAS}, nil
}
