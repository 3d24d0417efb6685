package memo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// During a deploy, members whose keys or values have different types share one group. A value of
// another type is foreign. It stays for the members that can use it, until it is outdated.
//
// The other members share theirs under the key's typed name. An owner of their type loads that like
// any key. Any other owner cannot, so the caller loads it, and leaves the value with the owner.
// That needs no coordination: the value has its stamps, so it is harmless if it arrives late.

// sharePatience limits the write of a shared value. An owner that has died takes no writes for
// several seconds.
const sharePatience = time.Second

// typedName returns the name under which the members of one shape share a key.
func typedName(name string, shape uint32) string {
	return fmt.Sprintf("%s%016x%s%s", typedMark, shape, typedMark, name)
}

// isRefused reports whether an error says that the owner cannot load the key that was asked for.
func (l *lookup[K, V]) isRefused(err error) bool {
	if l.source == fromType && errors.Is(err, node.ErrTooLarge) { // a typed name is longer
		return true
	}
	return errors.Is(err, errKey)
}

// passOver moves a lookup on from a value that it cannot use, although that is not outdated.
func (c *Cache[K, V]) passOver(l *lookup[K, V]) {
	if l.source == fromOwner {
		l.source, l.asked = fromType, typedName(l.name, c.shape)
	} else {
		l.source = fromHere
	}
	l.outcome.rejected = meter.ChangedType
	l.entry, l.unconfirmed, l.outdated = nil, nil, 0
}

// refusal is this member's answer for the typed name of another shape. It is a foreign value and
// no error, because nothing is wrong with the origin.
func (c *Cache[K, V]) refusal() node.Value {
	h := head{flags: unkept, shape: c.shape}
	return node.Value{Data: h.encode(nil), TTL: -1}
}

// share leaves the values that this member has loaded under typed names with their owners.
func (c *Cache[K, V]) share(ctx context.Context, loads []*load[K, V]) {
	var updates []node.KeyUpdate
	for _, l := range loads {
		if l.form == typedForm && l.err == nil && !l.head.is(unkept) {
			put := node.Update{Op: node.Put, Data: l.value.Data, TTL: l.value.TTL}
			updates = append(updates, node.KeyUpdate{Key: l.asked, Update: put})
		}
	}
	if len(updates) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, sharePatience)
	defer cancel()
	c.group.UpdateMany(ctx, updates) // if one fails, other members load that key too
}
