package memcached

import (
	"errors"
	"net"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// maxKey is the length of the longest key, in bytes.
const maxKey = 250

// A verb is what a command does to the cache.
type verb uint8

const (
	verbNone verb = iota // the command only has a reply
	verbGet
	verbGetAndTouch
	verbStore
	verbTouch
	verbDelete
	verbCount
	verbFlush
)

// command is what a client asks for one key, in any protocol. A codec decodes it and submits it.
// The server runs it, and then calls reply. It refers to no memory of the connection's buffer.
type command struct {
	verb    verb
	key     string
	update  node.Update // without its TTL, which follows from expires or created
	expires expiry      // of verbFlush: when the cache is to be emptied
	client  net.Addr    // of verbFlush, for the log
	touches bool        // verbCount also sets expires
	creates bool        // a missing key is created, and lives until created
	created expiry
	recache expiry // of a get: someone is to renew an item that expires before this

	// outdates means that the old value is removed if the new one is refused for its size or for
	// lack of memory. Many clients ignore the refusal, and would go on to read the old value.
	outdates bool

	reply func(*conn, *command)
	style

	item    node.Item
	oldTTL  time.Duration // before the flag T; known if ttlAt needs it
	isNew   bool          // the flag N has created the item; known if ttlAt needs it
	renewal renewal
	err     error // if the codec sets it, the command is refused
}

// style is what a codec needs to remember for its reply.
type style struct {
	quiet   bool   // the usual outcome is not told
	withCAS bool   // text: of gets and gats
	isLast  bool   // text: the key is the last one of its get
	flags   string // meta: as the client has sent them
	opcode  opcode // binary
	opaque  uint32 // binary
}

func (cmd *command) isGet() bool { return cmd.verb == verbGet || cmd.verb == verbGetAndTouch }

// isSilent reports whether a meta command or a binary request gets no reply. A quiet get hides a
// miss, and other quiet commands hide a success.
//
// A quiet get also hides that the cache has failed for its key. Clients send one for each key of a
// multi-get, and some take an error for the end of the replies. They would then take the remaining
// values for those of later gets. If the key may exist, the error comes later: see unknown.go.
func (cmd *command) isSilent() bool {
	switch err := cmd.err; {
	case !cmd.quiet:
		return false
	case !cmd.isGet():
		return err == nil
	case err == nil:
		return false
	case errors.Is(err, errUnknownOutcome): // the client would take a missing key for untouched
		return false
	default:
		return isMissing(err) || failureOf(err).status != statusInvalid
	}
}

// run runs a command. Several may run at a time.
func (s *Server) run(cmd *command) {
	if cmd.err == nil {
		cmd.item, cmd.err = s.outcome(cmd)
	}
	s.removeOutdated(cmd)
	if cmd.isGet() {
		s.assignRenewal(cmd)
	}
}

func (s *Server) outcome(cmd *command) (node.Item, error) {
	switch cmd.verb {
	case verbGet:
		return s.cfg.Cache.GetItem(s.ctx, cmd.key)
	case verbGetAndTouch:
		if cmd.precedes('t', 'T') || cmd.precedes('R', 'T') {
			return s.getThenTouch(cmd)
		}
		return s.getAndTouch(cmd.key, cmd.expires)
	case verbStore:
		return s.store(cmd)
	case verbTouch:
		return s.update(cmd.key, node.Update{Op: node.Touch}, cmd.expires)
	case verbDelete:
		return s.change(cmd.key, node.Update{Op: node.Delete, CAS: cmd.update.CAS})
	case verbCount:
		return s.count(cmd)
	case verbFlush:
		return node.Item{}, s.flushAll(cmd.expires, cmd.client)
	}
	return node.Item{}, nil
}

// getAndTouch gets an item and changes the time when it expires. An Update does not load a missing
// key. So if the key is missing, getAndTouch loads it and tries once more.
func (s *Server) getAndTouch(key string, expires expiry) (node.Item, error) {
	if expires.past {
		return s.take(key)
	}
	touch := node.Update{Op: node.Touch, TTL: expires.ttl}
	if item, err := s.change(key, touch); !isMissing(err) {
		return item, err
	}
	if _, err := s.cfg.Cache.GetItem(s.ctx, key); err != nil {
		return node.Item{}, err
	}
	return s.change(key, touch)
}

// maxAttempts is how often a command of several steps begins again because others write its key.
const maxAttempts = 100

// getThenTouch is getAndTouch for a command that needs the old TTL, which an update does not
// return. The CAS number makes sure that this TTL is that of the touched item.
func (s *Server) getThenTouch(cmd *command) (node.Item, error) {
	for range maxAttempts {
		old, err := s.cfg.Cache.GetItem(s.ctx, cmd.key)
		if err != nil {
			return node.Item{}, err
		}
		item, err := s.update(cmd.key, node.Update{Op: node.Touch, CAS: old.CAS}, cmd.expires)
		if errors.Is(err, node.ErrConflict) {
			continue
		}
		if err == nil {
			cmd.oldTTL = old.TTL
		}
		if cmd.expires.past { // a delete returns no item
			item = old
		}
		return item, err
	}
	return node.Item{}, errContended
}

// take gets an item and deletes it. The CAS number makes sure that it deletes no other item than
// the one that it returns.
func (s *Server) take(key string) (node.Item, error) {
	for range maxAttempts {
		item, err := s.cfg.Cache.GetItem(s.ctx, key)
		if err == nil {
			_, err = s.change(key, node.Update{Op: node.Delete, CAS: knownCAS(item.CAS)})
		}
		if !errors.Is(err, node.ErrConflict) {
			return item, err
		}
	}
	return node.Item{}, errContended
}

// store stores a value. If an append is to create its key, it adds the value instead.
func (s *Server) store(cmd *command) (node.Item, error) {
	for range maxAttempts {
		item, err := s.update(cmd.key, cmd.update, cmd.expires)
		if !isMissing(err) || !cmd.creates {
			return item, err
		}
		add := node.Update{Op: node.Add, Data: cmd.update.Data, Flags: cmd.update.Flags}
		if item, err = s.update(cmd.key, add, cmd.created); !errors.Is(err, node.ErrExists) {
			return item, err
		}
	}
	return node.Item{}, errContended
}

// removeOutdated removes the value that a write was meant to replace, if there was no room for the
// new one.
func (s *Server) removeOutdated(cmd *command) {
	outdates := cmd.outdates || (cmd.verb == verbStore && s.cfg.HasOrigin)
	if !outdates || cmd.err == nil || ignore(cmd.err, node.ErrTooLarge, node.ErrOverloaded, errNoMemory) != nil {
		return
	}
	_, err := s.change(cmd.key, node.Update{Op: node.Delete, CAS: cmd.update.CAS})
	if ignore(err, node.ErrNotFound, node.ErrConflict) != nil {
		s.cfg.Log.Warn().Err(err).Msg("failed to delete the stale value of a key after a memcached set was rejected")
	}
}

// countUpdate returns the update of a verbCount.
func (cmd *command) countUpdate() node.Update {
	u := cmd.update
	if cmd.creates && !cmd.created.past {
		u.Create, u.TTL = true, cmd.created.ttl
	}
	return u
}

// count increments or decrements a number.
func (s *Server) count(cmd *command) (node.Item, error) {
	if cmd.needsCountOrAdd() {
		return s.countOrAdd(cmd)
	}
	u := cmd.countUpdate()
	item, err := s.change(cmd.key, u)
	switch {
	case isMissing(err) && cmd.created.past && u.CAS == 0:
		// The number would have expired at once, so only the reply has it.
		return node.Item{Data: strconv.AppendUint(nil, u.Initial, 10)}, nil
	case err == nil && cmd.touches:
		return s.expireCounted(cmd, item)
	}
	return item, err
}

func (cmd *command) needsCountOrAdd() bool {
	return cmd.precedes('T', 'N') || cmd.precedes('t', 'N') || (cmd.has('C') && cmd.creates)
}

// countOrAdd is count for a command whose effect depends on whether it creates the number, which an
// update does not tell. It also creates one despite a CAS number, which an update does not do.
func (s *Server) countOrAdd(cmd *command) (node.Item, error) {
	for range maxAttempts {
		item, err := s.change(cmd.key, cmd.update)
		if err == nil && cmd.touches {
			return s.expireCounted(cmd, item)
		}
		if !isMissing(err) {
			return item, err
		}
		add := node.Update{Op: node.Add, Data: strconv.AppendUint(nil, cmd.update.Initial, 10)}
		if item, err = s.update(cmd.key, add, cmd.expiryOfNew()); !errors.Is(err, node.ErrExists) {
			item.Data, cmd.isNew = add.Data, true
			return item, err
		}
	}
	return node.Item{}, errContended
}

// expireCounted sets the expiry time of the item that count has just written. No update both counts
// and sets the time. So another write may come between, and its item must stay as it is.
func (s *Server) expireCounted(cmd *command, item node.Item) (node.Item, error) {
	cmd.oldTTL = item.TTL
	touched, err := s.update(cmd.key, node.Update{Op: node.Touch, CAS: item.CAS}, cmd.expires)
	if ignore(err, node.ErrConflict, node.ErrNotFound) != nil {
		return item, errUnknownOutcome // after another error, the client might count again
	}
	if err == nil && !cmd.expires.past {
		item.TTL, item.CAS = touched.TTL, touched.CAS
	}
	return item, nil
}

// update makes an update that may have expired already. Then the key is deleted instead.
func (s *Server) update(key string, u node.Update, expires expiry) (node.Item, error) {
	switch {
	case u.Op == node.Append || u.Op == node.Prepend: // they keep the key's expiry time
		return s.change(key, u)
	case !expires.past:
		u.TTL = expires.ttl
		return s.change(key, u)
	}
	instead := node.Update{Op: node.Delete, CAS: u.CAS}
	if u.Op == node.Add {
		// An Add with a CAS number stores nothing. It only tells whether the key exists.
		instead = node.Update{Op: node.Add, CAS: knownCAS(u.CAS)}
	}
	item, err := s.change(key, instead)
	if u.CAS == 0 && (u.Op == node.Add || u.Op == node.Put) {
		err = ignore(err, node.ErrNotFound)
	}
	return item, err
}

// change makes an update. It never repeats one whose outcome is unknown: the second one could undo
// what another client has written since the first.
func (s *Server) change(key string, u node.Update) (node.Item, error) {
	item, err := s.cfg.Cache.Update(s.ctx, key, u)
	return item, writeFailure(err)
}

// writeFailure returns the error of a write as a client gets it. A write that was applied but has
// missed a member has failed too, because that member may still serve the old value.
func writeFailure(err error) error {
	switch {
	case errors.Is(err, node.ErrNoQuorum):
		return errWriteWithoutQuorum
	case isUnanswered(err):
		return errUnknownOutcome
	}
	return err
}

// knownCAS returns a CAS number that an update can have. No item has the number 0, and an update
// takes it for none. So it becomes another one that no item has.
func knownCAS(cas uint64) uint64 { return max(cas, 1) }
