package memcached

import (
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/p2pcache/p2pcache/node"
)

// The flags on which each meta command acts. As in memcached, it ignores the other known ones.
const (
	getFlags    = "bcCfhklNOqRstTv"
	setFlags    = "bcCFkMNOqsT"
	deleteFlags = "bCkOq"
	countFlags  = "bcCDJkMNOqtTv"

	knownFlags = "bcCDfFhIJklLMNOPqRstTuv"

	// A client cannot choose a CAS number, and an item cannot be without a value.
	unsupportedFlags = "Ex"
)

// maxOpaque is the length of the longest value of the flag O, in bytes.
const maxOpaque = 32

var errBadToken = invalid("bad token in command line format")

// beginMeta is begin for a meta command, such as "mg key v t Oabc". It also returns the value of
// the flag M in upper case, or 0.
func (c *conn) beginMeta(v verb, key []byte, flags [][]byte, used string) (cmd *command, mode rune) {
	cmd = c.begin((*conn).replyMeta)
	cmd.verb = v
	if cmd.err = checkFlags(flags); cmd.err != nil {
		return cmd, 0
	}
	var kept [128]byte
	echoed := kept[:0]
	for _, flag := range flags {
		switch {
		case flag[0] == 'M' && (len(flag) != len("MS") || flag[1] == 0):
			cmd.err = invalid("incorrect length for M token")
		case strings.IndexByte(used, flag[0]) < 0:
			if !parseFlag(new(command), flag[0], flag[1:]) {
				cmd.err = errBadToken
			}
		case flag[0] == 'M':
			mode = unicode.ToUpper(rune(flag[1]))
		case !parseFlag(cmd, flag[0], flag[1:]):
			cmd.err = errBadToken
		case flag[0] == 'O':
			echoed = append(append(echoed, flag...), ' ')
		default:
			echoed = append(echoed, flag[0], ' ')
		}
	}
	if cmd.flags = c.name(echoed); cmd.err == nil {
		cmd.key, cmd.err = c.parseKey(key, cmd.has('b'))
	}
	return cmd, mode
}

func checkFlags(flags [][]byte) error {
	seen := uint64(0)
	for _, flag := range flags {
		letter := flag[0]
		bit := uint64(1) << (letter % 64)
		switch {
		case strings.IndexByte(unsupportedFlags, letter) >= 0:
			return invalid("flag " + string(letter) + " is not supported")
		case strings.IndexByte(knownFlags, letter) < 0:
			return invalid("invalid flag")
		case seen&bit != 0:
			return invalid("duplicate flag")
		}
		seen |= bit
	}
	return nil
}

func (c *conn) parseKey(text []byte, inBase64 bool) (string, error) {
	if len(text) > maxKey {
		return "", errBadFormat
	}
	if !inBase64 {
		return c.name(text), nil
	}
	key, err := base64.StdEncoding.DecodeString(string(text))
	if err != nil || len(key) == 0 {
		return "", invalid("error decoding key")
	}
	return string(key), nil
}

func parseFlag(cmd *command, letter byte, token []byte) (ok bool) {
	switch letter {
	case 'q':
		cmd.quiet, ok = true, true
	case 'O':
		ok = len(token) <= maxOpaque
	case 'T':
		cmd.touches = true
		cmd.expires, ok = parseExpiry(token)
	case 'N':
		cmd.creates = true
		cmd.created, ok = parseExpiry(token)
	case 'R':
		cmd.recache, ok = parseExpiry(token)
	case 'C':
		cmd.update.CAS, ok = parseUint(token, 64)
	case 'D':
		cmd.update.Delta, ok = parseUint(token, 64)
	case 'J':
		cmd.update.Initial, ok = parseUint(token, 64)
	case 'F':
		var flags uint64
		flags, ok = parseUint(token, maxFlags)
		cmd.update.Flags = uint32(flags)
	default: // it has no token
		ok = true
	}
	return ok
}

// has reports whether a meta command has a flag.
func (s *style) has(letter byte) bool {
	for flag := range s.eachFlag {
		if flag[0] == letter {
			return true
		}
	}
	return false
}

func (s *style) eachFlag(yield func(flag string) bool) {
	for flag, rest, ok := strings.Cut(s.flags, " "); ok && yield(flag); {
		flag, rest, ok = strings.Cut(rest, " ")
	}
}

// precedes reports whether a meta command has both flags, in this order.
func (s *style) precedes(first, second byte) bool {
	seen := false
	for flag := range s.eachFlag {
		if flag[0] == second {
			return seen
		}
		seen = seen || flag[0] == first
	}
	return false
}

// ttlAt returns the TTL that the flag t or R sees. memcached applies flags in the order of the
// line, so a later T or N has not changed the TTL yet.
func (cmd *command) ttlAt(letter byte) time.Duration {
	isBeforeT := cmd.touches && cmd.precedes(letter, 'T')
	isBeforeN := cmd.isNew && cmd.precedes(letter, 'N')
	switch {
	case !isBeforeT && !isBeforeN:
		return cmd.item.TTL
	case cmd.isNew && !isBeforeN:
		return cmd.created.ttl
	case cmd.touches && !isBeforeT:
		return cmd.expires.ttl
	}
	return cmd.oldTTL
}

// expiryOfNew returns the expiry time of an item that mg or ma creates. The later of N and T
// counts.
func (cmd *command) expiryOfNew() expiry {
	if cmd.precedes('N', 'T') {
		return cmd.expires
	}
	return cmd.created
}

// requireCAS makes the flag C a condition even if its number is 0.
func (cmd *command) requireCAS() {
	if cmd.has('C') {
		cmd.update.CAS = knownCAS(cmd.update.CAS)
	}
}

func (c *conn) metaGet(args [][]byte) {
	cmd, _ := c.beginMeta(verbGet, args[0], args[1:], getFlags)
	if cmd.touches {
		cmd.verb = verbGetAndTouch
	}
	c.submit(cmd)
}

// storeModes are the values of the flag M of ms.
var storeModes = map[rune]node.UpdateOp{
	0: node.Put, 'S': node.Put, 'E': node.Add, 'R': node.Replace, 'A': node.Append, 'P': node.Prepend,
}

func (c *conn) metaSet(args [][]byte) {
	length := -1
	if len(args) > 1 {
		length = parseLength(args[1])
	}
	if length < 0 {
		c.say(errBadFormat.line())
		c.abandon()
		return
	}
	cmd, mode := c.beginMeta(verbStore, args[0], args[2:], setFlags)
	op, ok := storeModes[mode]
	if cmd.err == nil && !ok {
		cmd.err = invalid("invalid mode for ms M token")
	}
	switch op {
	case node.Put, node.Replace:
		cmd.requireCAS()
	case node.Add:
		cmd.update.CAS = 0 // memcached ignores it
	}
	cmd.update.Op, cmd.outdates = op, op != node.Add
	cmd.creates = cmd.creates && cmd.appends()
	c.submitWithValue(cmd, length, lineEnd)
}

// metaDelete decodes md. With the flag I, memcached keeps the item as a stale one. A cache may drop
// any item, so it is deleted all the same.
func (c *conn) metaDelete(args [][]byte) {
	cmd, _ := c.beginMeta(verbDelete, args[0], args[1:], deleteFlags)
	cmd.requireCAS()
	c.submit(cmd)
}

// countModes are the values of the flag M of ma.
var countModes = map[rune]node.UpdateOp{
	0: node.Increment, 'I': node.Increment, '+': node.Increment, 'D': node.Decrement, '-': node.Decrement,
}

func (c *conn) metaCount(args [][]byte) {
	cmd, mode := c.beginMeta(verbCount, args[0], args[1:], countFlags)
	op, ok := countModes[mode]
	if cmd.err == nil && !ok {
		cmd.err = invalid("invalid mode for ma M token")
	}
	if cmd.update.Op = op; !cmd.has('D') {
		cmd.update.Delta = 1
	}
	c.submit(cmd)
}

// metaDebug decodes me. Like mg, it loads a missing key.
func (c *conn) metaDebug(args [][]byte) {
	var flags [][]byte
	if len(args) > 1 && string(args[1]) == "b" { // memcached ignores all else
		flags = args[1:2]
	}
	cmd, _ := c.beginMeta(verbGet, args[0], flags, "b")
	cmd.reply = (*conn).replyDebug
	c.submit(cmd)
}

func (c *conn) replyDebug(cmd *command) {
	if cmd.err != nil {
		c.replyMeta(cmd)
		return
	}
	c.out = appendKey(append(c.out, "ME "...), cmd)
	c.addLine(" exp=" + strconv.FormatInt(secondsLeft(cmd.item.TTL), 10) +
		" cas=" + strconv.FormatUint(cmd.item.CAS, 10) + " size=" + strconv.Itoa(len(cmd.item.Data)))
}

// replyMeta replies to a meta command.
func (c *conn) replyMeta(cmd *command) {
	switch err := cmd.err; {
	case cmd.isSilent():
	case err == nil && cmd.has('v') && !cmd.isUnchanged():
		c.out = strconv.AppendInt(append(c.out, "VA "...), int64(len(cmd.item.Data)), 10)
		c.addFlags(cmd)
		c.addDataBlock(cmd.item.Data)
	case err == nil:
		c.addCode("HD", cmd)
	case cmd.isGet() && isMissing(err):
		c.addCode("EN", cmd)
	case errors.Is(err, node.ErrConflict):
		c.addCode("EX", cmd)
	case isNotStored(cmd), cmd.appends() && isMissing(err):
		c.addCode("NS", cmd)
	case isMissing(err):
		c.addCode("NF", cmd)
	default:
		c.addLine(failureOf(err).line())
	}
}

// isUnchanged reports whether the client of an mg has the value already, as its flag C says.
func (cmd *command) isUnchanged() bool {
	return cmd.update.CAS != 0 && cmd.update.CAS == cmd.item.CAS && cmd.isGet()
}

func (cmd *command) appends() bool {
	return cmd.update.Op == node.Append || cmd.update.Op == node.Prepend
}

func (c *conn) addCode(code string, cmd *command) {
	c.out = append(c.out, code...)
	c.addFlags(cmd)
	c.addLine("")
}

var renewalFlags = [...]string{won: " W", lost: " Z"}

// addFlags adds what the client wants to know to a reply, in the order in which it has asked.
// Without an item, that is only what the client has sent.
func (c *conn) addFlags(cmd *command) {
	for flag := range cmd.eachFlag {
		switch letter := flag[0]; letter {
		case 'O':
			c.out = append(append(c.out, ' '), flag...)
		case 'k':
			if c.out = appendKey(append(c.out, " k"...), cmd); cmd.has('b') {
				c.out = append(c.out, " b"...)
			}
		case 'c', 'f', 'h', 'l', 's', 't':
			if cmd.err == nil {
				c.out = appendFlag(append(c.out, ' ', letter), letter, cmd)
			} else if letter == 'c' && cmd.verb == verbStore {
				c.out = append(c.out, " c0"...)
			}
		}
	}
	c.out = append(c.out, renewalFlags[cmd.renewal]...)
}

// appendKey appends a key in the form in which the client has sent it.
func appendKey(out []byte, cmd *command) []byte {
	if cmd.has('b') {
		return base64.StdEncoding.AppendEncode(out, []byte(cmd.key))
	}
	return append(out, cmd.key...)
}

// appendFlag appends what a flag wants to know of an item.
func appendFlag(out []byte, flag byte, cmd *command) []byte {
	switch item := &cmd.item; flag {
	case 'c':
		return strconv.AppendUint(out, item.CAS, 10)
	case 'f':
		return strconv.AppendUint(out, uint64(item.Flags), 10)
	case 's':
		return strconv.AppendInt(out, int64(len(item.Data)), 10)
	case 't':
		return strconv.AppendInt(out, secondsLeft(cmd.ttlAt('t')), 10)
	}
	return append(out, '0') // h and l: no member knows of all reads, so each one counts as the first
}

// secondsLeft returns the rest of an item's life in seconds, rounded up, and -1 if it does not
// expire.
func secondsLeft(ttl time.Duration) int64 {
	if ttl == 0 {
		return -1
	}
	return int64((ttl-1)/time.Second) + 1
}
