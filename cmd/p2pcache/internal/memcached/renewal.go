package memcached

import (
	"errors"
	"strconv"

	"github.com/p2pcache/p2pcache/node"
)

// A renewal tells a client whether it is the one that is to compute a key's value. Clients ask for
// that with the flags N and R of mg, so that not all of them compute it.
type renewal uint8

const (
	notDue renewal = iota
	won
	lost // another client has won
)

// assignRenewal lets one of the gets that find an item missing or due win its renewal.
//
// An item has no room for that fact. So the winner is the client that adds a marker, whose key
// names the item by its CAS number. The marker expires with the item.
func (s *Server) assignRenewal(cmd *command) {
	if cmd.creates && isMissing(cmd.err) && !cmd.expiryOfNew().past {
		cmd.item, cmd.err = s.addPlaceholder(cmd)
	}
	isPlaceholder := cmd.creates && len(cmd.item.Data) == 0
	if cmd.err != nil || !isPlaceholder && !cmd.expiresSoon() {
		return
	}
	marker := cmd.key + " renews " + strconv.FormatUint(cmd.item.CAS, 10)
	cmd.renewal = won // also after an error: a value that is computed twice is better than none
	if _, err := s.change(marker, node.Update{Op: node.Add, TTL: cmd.item.TTL}); errors.Is(err, node.ErrExists) {
		cmd.renewal = lost
	}
}

// expiresSoon reports whether the flag R finds the item due. memcached compares whole seconds.
func (cmd *command) expiresSoon() bool {
	if cmd.recache.ttl <= 0 {
		return false
	}
	ttl := cmd.ttlAt('R')
	return ttl != 0 && secondsLeft(ttl) < secondsLeft(cmd.recache.ttl)
}

// addPlaceholder adds an empty item. If another client has stored one first, it returns that.
func (s *Server) addPlaceholder(cmd *command) (node.Item, error) {
	item, err := s.change(cmd.key, node.Update{Op: node.Add, TTL: cmd.expiryOfNew().ttl})
	if errors.Is(err, node.ErrExists) {
		return s.cfg.Cache.GetItem(s.ctx, cmd.key)
	}
	cmd.isNew = err == nil
	return item, err
}
