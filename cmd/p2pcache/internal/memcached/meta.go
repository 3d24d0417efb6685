package memcached

import (
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// meta is a parsed meta command, such as "mg key v t Oabc".
type meta struct {
	name    []byte   // the key as the client has sent it
	key     string   // the key itself
	flags   [][]byte // in the client's order, which is that of the reply as well
	binary  bool     // the key is sent in base64
	quiet   bool     // only unexpected outcomes are told
	value   bool     // the value is wanted
	touch   bool     // there is an expiry time
	expires expiry
	created expiry // of ma: that of a number that it creates
	mode    byte   // of ms and ma: the first byte of the flag M, in upper case
	update  node.Update
}

// Flags that meta commands support. What else memcached has concerns items that are stale or won by
// one client, or when an item was last used. The cache itself takes care of these: it loads a
// missing key once, and refreshes keys that are in demand.
const (
	getFlags    = "bcfkOqstuvTPL"
	setFlags    = "bcCFkOqTMPL"
	deleteFlags = "bCkOqPL"
	countFlags  = "bcCDJkMNOqtTvPL"
	debugFlags  = "b"

	memcachedFlags = "bcCDEfFhIJklLMNOPqRsStTuvx"
)

// maxOpaque is the length of the longest value of the flag O, in bytes.
const maxOpaque = 32

// parseMeta parses a key and flags. If they are wrong, it returns a reply that says so.
func (c *conn) parseMeta(name []byte, flags [][]byte, allowed string) (m meta, wrong string) {
	m = meta{name: name, flags: flags}
	seen := uint64(0)
	for _, flag := range flags {
		letter := flag[0]
		bit := uint64(1) << (letter % 64)
		switch {
		case !strings.ContainsRune(memcachedFlags, rune(letter)):
			return m, "CLIENT_ERROR invalid flag"
		case !strings.ContainsRune(allowed, rune(letter)):
			return m, "CLIENT_ERROR flag " + string(letter) + " is not supported by this command"
		case seen&bit != 0:
			return m, "CLIENT_ERROR duplicate flag"
		}
		seen |= bit
		if wrong := m.parseFlag(letter, flag[1:]); wrong != "" {
			return m, wrong
		}
	}
	return m, m.parseKey(c)
}

func (m *meta) parseKey(c *conn) (wrong string) {
	if len(m.name) > maxKey {
		return badFormat
	}
	if !m.binary {
		m.key = c.name(m.name)
		return ""
	}
	key, err := base64.StdEncoding.DecodeString(string(m.name))
	if err != nil || len(key) == 0 {
		return "CLIENT_ERROR error decoding key"
	}
	m.key = string(key)
	return ""
}

const badToken = "CLIENT_ERROR bad token in command line format"

func (m *meta) parseFlag(letter byte, token []byte) (wrong string) {
	ok := true
	switch letter {
	case 'b':
		m.binary = true
	case 'q':
		m.quiet = true
	case 'v':
		m.value = true
	case 'O':
		ok = len(token) <= maxOpaque
	case 'M':
		if len(token) != 1 {
			return "CLIENT_ERROR incorrect length for M token"
		}
		m.mode = token[0]
	case 'T':
		m.touch = true
		m.expires, ok = parseExpiry(token)
	case 'N':
		m.created, ok = parseExpiry(token)
	default:
		ok = m.parseNumber(letter, token)
	}
	if !ok {
		return badToken
	}
	return ""
}

func (m *meta) parseNumber(letter byte, token []byte) (ok bool) {
	switch letter {
	case 'C':
		m.update.CAS, ok = parseUint(token, 64)
		m.update.CAS = knownCAS(m.update.CAS)
	case 'D':
		m.update.Delta, ok = parseUint(token, 64)
	case 'J':
		m.update.Initial, ok = parseUint(token, 64)
	case 'F':
		var flags uint64
		flags, ok = parseUint(token, maxFlags)
		m.update.Flags = uint32(flags)
	default: // it has no number
		return true
	}
	return ok
}

// replyFlags adds what the client wants to know to a reply. Without an item, that is only what the
// client has sent.
func (c *conn) replyFlags(m *meta, item *node.Item) {
	for _, flag := range m.flags {
		switch letter := flag[0]; letter {
		case 'O':
			c.out = append(append(c.out, ' '), flag...)
		case 'k':
			c.out = append(append(c.out, " k"...), m.name...)
			if m.binary {
				c.out = append(c.out, " b"...)
			}
		case 'c', 'f', 's', 't':
			if item != nil {
				c.out = appendFlag(append(c.out, ' ', letter), letter, item)
			}
		}
	}
}

// appendFlag appends what a flag wants to know of an item.
func appendFlag(out []byte, flag byte, item *node.Item) []byte {
	switch flag {
	case 'c':
		return strconv.AppendUint(out, item.CAS, 10)
	case 'f':
		return strconv.AppendUint(out, uint64(item.Flags), 10)
	case 's':
		return strconv.AppendInt(out, int64(len(item.Data)), 10)
	}
	return strconv.AppendInt(out, secondsLeft(item), 10)
}

// secondsLeft returns the rest of an item's life in seconds, rounded up, and -1 if it does not
// expire.
func secondsLeft(item *node.Item) int64 {
	if item.TTL == 0 {
		return -1
	}
	return int64((item.TTL-1)/time.Second) + 1
}

// replyMeta replies with a code such as HD, or with the item's value if the client wants it.
func (c *conn) replyMeta(m *meta, code string, item *node.Item) {
	if item == nil || !m.value {
		c.out = append(c.out, code...)
		c.replyFlags(m, item)
		c.endLine()
		return
	}
	c.out = strconv.AppendInt(append(c.out, "VA "...), int64(len(item.Data)), 10)
	c.replyFlags(m, item)
	c.replyData(item.Data)
}

// metaGet answers mg.
func (c *conn) metaGet(args [][]byte) {
	m, wrong := c.parseMeta(args[0], args[1:], getFlags)
	if wrong != "" {
		c.reply(wrong)
		return
	}
	var item node.Item
	var err error
	if m.touch {
		item, err = c.touchItem(m.key, m.expires)
	} else {
		item, err = c.server.cfg.Cache.GetItem(c.server.ctx, m.key)
	}
	c.countHit(getHits, err)
	switch {
	case err == nil:
		c.replyMeta(&m, "HD", &item)
	case !errors.Is(err, node.ErrNotFound):
		c.fail(err)
	case !m.quiet:
		c.replyMeta(&m, "EN", nil)
	}
}

// storeModes are the values of the flag M of ms.
var storeModes = map[byte]node.UpdateOp{
	0: node.Put, 'S': node.Put, 'E': node.Add, 'R': node.Replace, 'A': node.Append, 'P': node.Prepend,
}

// metaSet answers ms.
func (c *conn) metaSet(args [][]byte) {
	length := -1
	if len(args) > 1 {
		length = parseLength(args[1])
	}
	if length < 0 {
		c.reply(badFormat)
		return
	}
	m, wrong := c.parseMeta(args[0], args[2:], setFlags)
	op, ok := storeModes[upper(m.mode)]
	if wrong == "" && !ok {
		wrong = "CLIENT_ERROR invalid mode for ms M token"
	}
	if wrong != "" {
		c.refuseValue(length, wrong)
		return
	}
	m.update.Op = op
	w := write{key: m.key, update: m.update, expires: m.expires, outdates: op != node.Add}
	if !c.receive(length, &w) {
		return
	}
	item, err := c.store(&w)
	c.countStore(m.update.CAS != 0, err)
	if errors.Is(err, node.ErrNotFound) && m.update.CAS == 0 {
		err = node.ErrExists // as with replace, the condition was not met
	}
	c.replyOutcome(&m, &item, err)
}

// upper returns a letter in upper case.
func upper(letter byte) byte {
	if 'a' <= letter && letter <= 'z' {
		return letter - 'a' + 'A'
	}
	return letter
}

// replyOutcome replies to a meta command that changes a key.
func (c *conn) replyOutcome(m *meta, item *node.Item, err error) {
	switch {
	case err == nil:
		if !m.quiet {
			c.replyMeta(m, "HD", item)
		}
	case errors.Is(err, node.ErrConflict):
		c.replyMeta(m, "EX", nil)
	case errors.Is(err, node.ErrExists):
		c.replyMeta(m, "NS", nil)
	case errors.Is(err, node.ErrNotFound):
		c.replyMeta(m, "NF", nil)
	case errors.Is(err, node.ErrNotNumber):
		c.reply(badNumber)
	default:
		c.fail(err)
	}
}

// metaDelete answers md.
func (c *conn) metaDelete(args [][]byte) {
	m, wrong := c.parseMeta(args[0], args[1:], deleteFlags)
	if wrong != "" {
		c.reply(wrong)
		return
	}
	m.update.Op = node.Delete
	_, err := c.change(m.key, m.update)
	c.countHit(deleteHits, err)
	c.replyOutcome(&m, nil, err)
}

// countModes are the values of the flag M of ma.
var countModes = map[byte]node.UpdateOp{
	0: node.Increment, 'I': node.Increment, '+': node.Increment, 'D': node.Decrement, '-': node.Decrement,
}

// metaCount answers ma.
func (c *conn) metaCount(args [][]byte) {
	m, wrong := c.parseMeta(args[0], args[1:], countFlags)
	op, ok := countModes[upper(m.mode)]
	if wrong == "" && !ok {
		wrong = "CLIENT_ERROR invalid mode for ma M token"
	}
	if wrong != "" {
		c.reply(wrong)
		return
	}
	m.update.Op = op
	if !m.has('D') {
		m.update.Delta = 1
	}
	if m.has('N') && !m.created.past {
		m.update.Create, m.update.TTL = true, m.created.ttl
	}
	item, err := c.change(m.key, m.update)
	switch {
	case errors.Is(err, node.ErrNotFound) && m.created.past && m.update.CAS == 0:
		// The number would have expired at once, so only the reply has it.
		item, err = node.Item{Data: strconv.AppendUint(nil, m.update.Initial, 10)}, nil
	case err == nil && m.touch:
		err = c.expireCounted(&m, &item)
	}
	c.countHit(hitsOf(op), err)
	c.replyOutcome(&m, &item, err)
}

// expireCounted sets the expiry time of the item that ma has just written. No update both counts
// and sets the time. So another write may come between, and its item must stay as it is.
func (c *conn) expireCounted(m *meta, item *node.Item) error {
	touched, err := c.update(m.key, node.Update{Op: node.Touch, CAS: item.CAS}, m.expires)
	if ignore(err, node.ErrConflict, node.ErrNotFound) != nil {
		return errUnknownOutcome // after another error, the client might count again
	}
	if err == nil && !m.expires.past {
		item.TTL, item.CAS = touched.TTL, touched.CAS
	}
	return nil
}

func (m *meta) has(letter byte) bool {
	for _, flag := range m.flags {
		if flag[0] == letter {
			return true
		}
	}
	return false
}

// metaDebug answers me. Like mg, it loads a missing key.
func (c *conn) metaDebug(args [][]byte) {
	m, wrong := c.parseMeta(args[0], args[1:], debugFlags)
	if wrong != "" {
		c.reply(wrong)
		return
	}
	item, err := c.server.cfg.Cache.GetItem(c.server.ctx, m.key)
	switch {
	case errors.Is(err, node.ErrNotFound):
		c.reply("EN")
	case err != nil:
		c.fail(err)
	default:
		c.reply("ME " + string(m.name) + " exp=" + strconv.FormatInt(secondsLeft(&item), 10) +
			" cas=" + strconv.FormatUint(item.CAS, 10) + " size=" + strconv.Itoa(len(item.Data)))
	}
}
