package memcached

import (
	"errors"
	"strconv"
	"time"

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
	if cmd.creates && !cmd.created.past && isMissing(cmd.err) {
		cmd.item, cmd.err = s.addPlaceholder(cmd.key, cmd.created.ttl)
	}
	isPlaceholder := cmd.creates && len(cmd.item.Data) == 0
	expiresSoon := cmd.item.TTL != 0 && cmd.item.TTL < cmd.recache.ttl
	if cmd.err != nil || !isPlaceholder && !expiresSoon {
		return
	}
	marker := cmd.key + " renews " + strconv.FormatUint(cmd.item.CAS, 10)
	cmd.renewal = won // also after an error: a value that is computed twice is better than none
	if _, err := s.change(marker, node.Update{Op: node.Add, TTL: cmd.item.TTL}); errors.Is(err, node.ErrExists) {
		cmd.renewal = lost
	}
}

// addPlaceholder adds an empty item. If another client has stored one first, it returns that.
func (s *Server) addPlaceholder(key string, ttl time.Duration) (node.Item, error) {
	item, err := s.change(key, node.Update{Op: node.Add, TTL: ttl})
	if errors.Is(err, node.ErrExists) {
		return s.cfg.Cache.GetItem(s.ctx, key)
	}
	return item, err
}
