package memcached

import (
	"encoding/binary"
	"errors"
	"math"
	"strconv"

	"github.com/p2pcache/p2pcache/node"
)

// A packet of the binary protocol has a header, extras, a key and a value. The header has:
//
//	0: magic   1: opcode   2: length of the key   4: length of the extras   5: data type
//	6: status of a response   8: length of all that follows   12: opaque   16: CAS number
const (
	headerBytes   = 24
	requestMagic  = 0x80
	responseMagic = 0x81
)

type status uint16

const (
	statusOK             status = 0x00
	statusNotFound       status = 0x01
	statusExists         status = 0x02
	statusTooLarge       status = 0x03
	statusInvalid        status = 0x04
	statusNotStored      status = 0x05
	statusNotNumber      status = 0x06
	statusAuthFailed     status = 0x20
	statusUnknownCommand status = 0x81
	statusOutOfMemory    status = 0x82
	statusNotSupported   status = 0x83
	statusInternal       status = 0x84
	statusBusy           status = 0x85
)

type opcode uint8

// The opcodes that do nothing to the cache.
const (
	opQuit      opcode = 0x07
	opNoop      opcode = 0x0a
	opVersion   opcode = 0x0b
	opStat      opcode = 0x10
	opQuitQuiet opcode = 0x17
	opVerbosity opcode = 0x1b
	opSASLList  opcode = 0x20
	opSASLAuth  opcode = 0x21
	opSASLStep  opcode = 0x22
)

// operation is what an opcode means.
type operation struct {
	verb    verb
	op      node.UpdateOp
	extras  int // their length in bytes
	quiet   bool
	withKey bool // the response has the key
}

var operations = map[opcode]operation{
	0x00: {verb: verbGet},
	0x09: {verb: verbGet, quiet: true},
	0x0c: {verb: verbGet, withKey: true},
	0x0d: {verb: verbGet, withKey: true, quiet: true},
	0x1d: {verb: verbGetAndTouch, extras: 4},
	0x1e: {verb: verbGetAndTouch, extras: 4, quiet: true},
	0x23: {verb: verbGetAndTouch, extras: 4, withKey: true},
	0x24: {verb: verbGetAndTouch, extras: 4, withKey: true, quiet: true},
	0x01: {verb: verbStore, op: node.Put, extras: 8},
	0x11: {verb: verbStore, op: node.Put, extras: 8, quiet: true},
	0x02: {verb: verbStore, op: node.Add, extras: 8},
	0x12: {verb: verbStore, op: node.Add, extras: 8, quiet: true},
	0x03: {verb: verbStore, op: node.Replace, extras: 8},
	0x13: {verb: verbStore, op: node.Replace, extras: 8, quiet: true},
	0x0e: {verb: verbStore, op: node.Append},
	0x19: {verb: verbStore, op: node.Append, quiet: true},
	0x0f: {verb: verbStore, op: node.Prepend},
	0x1a: {verb: verbStore, op: node.Prepend, quiet: true},
	0x1c: {verb: verbTouch, extras: 4},
	0x04: {verb: verbDelete},
	0x14: {verb: verbDelete, quiet: true},
	0x05: {verb: verbCount, op: node.Increment, extras: 20},
	0x15: {verb: verbCount, op: node.Increment, extras: 20, quiet: true},
	0x06: {verb: verbCount, op: node.Decrement, extras: 20},
	0x16: {verb: verbCount, op: node.Decrement, extras: 20, quiet: true},
	0x08: {verb: verbFlush, extras: 4},
	0x18: {verb: verbFlush, extras: 4, quiet: true},
}

// The texts are memcached's.
var (
	errNotFound   = &failure{statusNotFound, "Not found"}
	errExists     = &failure{statusExists, "Data exists for key."}
	errNotStored  = &failure{statusNotStored, "Not stored."}
	errNonNumeric = &failure{statusNotNumber, "Non-numeric server-side value for incr or decr"}
	errBadRequest = invalid("Invalid arguments")
)

// request is a packet of a client up to its value, which is yet to be read.
type request struct {
	opcode      opcode
	opaque      uint32
	cas         uint64
	extras, key []byte // valid until more is read
	valueBytes  int
}

// decodeBinary reads a request of the binary protocol, and submits it.
func (c *conn) decodeBinary() error {
	r, err := c.readRequest()
	if err != nil {
		return err
	}
	cmd := c.begin((*conn).replyBinary)
	cmd.opcode, cmd.opaque = r.opcode, r.opaque
	operation, ofCache := operations[r.opcode]
	switch {
	case r.opcode == opSASLList || r.opcode == opSASLAuth || r.opcode == opSASLStep:
		return c.authenticate(&r, cmd)
	case !c.isAllowed.Load():
		c.logRefusal("command sent before authentication; use SASL PLAIN with the client token as the password")
		return c.refuseRequest(cmd, errNotAuthenticated)
	case !ofCache:
		return c.answerItself(&r, cmd)
	case !operation.accepts(&r):
		return c.refuseRequest(cmd, errBadRequest)
	}
	cmd.key = c.name(r.key)
	if operation.decode(&r, cmd); cmd.verb == verbStore {
		c.submitWithValue(cmd, r.valueBytes, "")
	} else {
		c.submit(cmd)
	}
	return nil
}

func (c *conn) readRequest() (r request, err error) {
	header, err := c.readInPlace(headerBytes)
	if err != nil {
		return r, err
	}
	keyBytes, extrasBytes, bodyBytes := int(binary.BigEndian.Uint16(header[2:])), int(header[4]), binary.BigEndian.Uint32(header[8:])
	r = request{opcode: opcode(header[1]), opaque: binary.BigEndian.Uint32(header[12:]), cas: binary.BigEndian.Uint64(header[16:])}
	r.valueBytes = int(bodyBytes) - keyBytes - extrasBytes
	if header[0] != requestMagic || keyBytes > maxKey || bodyBytes > math.MaxInt32 || r.valueBytes < 0 {
		return r, c.refuseRequest(&command{style: style{opcode: r.opcode, opaque: r.opaque}}, errBadRequest)
	}
	body, err := c.readInPlace(extrasBytes + keyBytes)
	if err == nil {
		r.extras, r.key = body[:extrasBytes], body[extrasBytes:]
	}
	return r, err
}

// refuseRequest responds with a failure and ends the connection, as memcached does: what follows a
// request that is wrong may be anything.
func (c *conn) refuseRequest(cmd *command, f *failure) error {
	c.respondNow(cmd, response{status: f.status, value: []byte(f.text)})
	c.quit()
	return errRefused
}

// accepts reports whether a request has the parts that its opcode needs, and no others.
func (o operation) accepts(r *request) bool {
	if o.verb == verbFlush {
		return len(r.key) == 0 && r.valueBytes == 0 && (len(r.extras) == 0 || len(r.extras) == o.extras)
	}
	return len(r.key) > 0 && len(r.extras) == o.extras && (r.valueBytes == 0 || o.verb == verbStore)
}

func (o operation) decode(r *request, cmd *command) {
	cmd.verb, cmd.quiet, cmd.update = o.verb, o.quiet, node.Update{Op: o.op, CAS: r.cas}
	if len(r.extras) == 0 {
		return
	}
	seconds := binary.BigEndian.Uint32(r.extras[len(r.extras)-4:]) // all extras end with a time
	switch o.verb {
	case verbCount:
		cmd.update.Delta, cmd.update.Initial = binary.BigEndian.Uint64(r.extras), binary.BigEndian.Uint64(r.extras[8:])
		if cmd.creates = seconds != math.MaxUint32; cmd.creates {
			cmd.created = expiryOf(int64(seconds))
		}
		return
	case verbStore:
		cmd.update.Flags = binary.BigEndian.Uint32(r.extras)
		if r.cas != 0 { // that makes even an add a compare-and-swap
			cmd.update.Op = node.Put
		}
		cmd.outdates = o.op == node.Put && r.cas == 0
	}
	cmd.expires = expiryOf(int64(seconds))
}

// answerItself answers a request that does nothing to the cache.
func (c *conn) answerItself(r *request, cmd *command) error {
	subject := string(r.key)
	if err := c.skip(r.valueBytes); err != nil {
		return err
	}
	switch r.opcode {
	case opNoop, opVerbosity:
		c.respondNow(cmd, response{})
	case opVersion:
		c.respondNow(cmd, response{value: []byte(version)})
	case opStat:
		c.respondStats(cmd, subject)
	case opQuit:
		c.respondNow(cmd, response{})
		c.quit()
	case opQuitQuiet:
		c.quit()
	default:
		cmd.err = errUnknownCommand
		c.submit(cmd)
	}
	return nil
}

// respondStats sends a response for each figure, and then an empty one.
func (c *conn) respondStats(cmd *command, subject string) {
	c.runQueued()
	stats, ok := c.server.stats(subject)
	if !ok {
		cmd.err = errNotFound
		c.submit(cmd)
		return
	}
	for _, s := range append(stats, stat{}) {
		c.respondNow(cmd, response{key: s.name, value: []byte(s.value)})
	}
}

// replyBinary responds to a command.
func (c *conn) replyBinary(cmd *command) {
	if cmd.isSilent() {
		return
	}
	r := response{cas: cmd.item.CAS}
	if cmd.isGet() && operations[cmd.opcode].withKey {
		r.key = cmd.key
	}
	switch {
	case r.key != "" && isMissing(cmd.err):
		r.status = statusNotFound
	case cmd.err != nil:
		f := binaryFailure(cmd)
		r = response{status: f.status, value: []byte(f.text)}
	case cmd.isGet():
		r.hasFlags, r.value = true, cmd.item.Data
	case cmd.verb == verbTouch:
		r.hasFlags = true
	case cmd.verb == verbCount:
		n, _ := strconv.ParseUint(string(cmd.item.Data), 10, 64) // the cache has just written it
		r.value = binary.BigEndian.AppendUint64(nil, n)
	case cmd.verb == verbDelete:
		r.cas = 0
	}
	c.respond(cmd, r)
}

func binaryFailure(cmd *command) *failure {
	switch err, op := cmd.err, cmd.update.Op; {
	case errors.Is(err, node.ErrConflict), errors.Is(err, node.ErrExists):
		return errExists
	case isMissing(err) && (op == node.Append || op == node.Prepend):
		return errNotStored
	case isMissing(err):
		return errNotFound
	case errors.Is(err, node.ErrNotNumber):
		return errNonNumeric
	}
	return failureOf(cmd.err)
}

// response is a packet of the server.
type response struct {
	status   status
	cas      uint64
	hasFlags bool // those of the command's item are its extras
	key      string
	value    []byte
}

// respondNow responds after all earlier commands have ended.
func (c *conn) respondNow(cmd *command, r response) {
	if c.runQueued(); !c.over {
		c.reportDeferred()
		c.respond(cmd, r)
		c.flushIfFull()
	}
}

func (c *conn) respond(cmd *command, r response) {
	extrasBytes := 0
	if r.hasFlags {
		extrasBytes = 4
	}
	out := append(c.out, responseMagic, byte(cmd.opcode))
	out = binary.BigEndian.AppendUint16(out, uint16(len(r.key)))
	out = append(out, byte(extrasBytes), 0)
	out = binary.BigEndian.AppendUint16(out, uint16(r.status))
	out = binary.BigEndian.AppendUint32(out, uint32(extrasBytes+len(r.key)+len(r.value)))
	out = binary.BigEndian.AppendUint32(out, cmd.opaque)
	out = binary.BigEndian.AppendUint64(out, r.cas)
	if r.hasFlags {
		out = binary.BigEndian.AppendUint32(out, cmd.item.Flags)
	}
	c.out = append(out, r.key...)
	c.addData(r.value)
}
