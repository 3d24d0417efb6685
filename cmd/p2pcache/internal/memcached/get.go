package memcached

import (
	"cmp"
	"errors"
	"strconv"

	"github.com/p2pcache/p2pcache/node"
)

// get answers get and gets. If only some keys cannot be had, they are missing from the reply,
// because an error would also cost the client the values of the others.
func (c *conn) get(keys [][]byte, cas bool) {
	if !areKeys(keys) {
		c.reply(badFormat)
		return
	}
	getAll := (*conn).getMany
	if len(keys) == 1 {
		getAll = (*conn).getOne
	}
	found, err := getAll(c, keys, cas)
	c.endItems(found, len(keys)-found, err)
}

func (c *conn) getOne(keys [][]byte, cas bool) (found int, err error) {
	item, err := c.server.cfg.Cache.GetItem(c.server.ctx, c.name(keys[0]))
	if err != nil {
		return 0, err
	}
	c.replyItem(keys[0], &item, cas)
	return 1, nil
}

// getMany fetches and writes the values in batches: see leavingValues.
func (c *conn) getMany(keys [][]byte, cas bool) (found int, err error) {
	leaving, longest := c.server.leaving, 0
	for len(keys) > 0 && c.writeErr == nil {
		n, reserved := leaving.reserve(len(keys), longest)
		items, failed := c.fetch(keys[:n])
		bytes, longestNow := measure(items)
		leaving.charge(bytes - reserved)
		leaving.observe(longestNow)
		found += c.replyItems(keys[:n], items, cas)
		leaving.giveBack(bytes)
		keys, longest, err = keys[n:], max(longest, longestNow), cmp.Or(err, failed)
	}
	return found, err
}

// fetch gets the items of keys from the cache.
func (c *conn) fetch(keys [][]byte) (map[string]node.Item, error) {
	c.keys = c.keys[:0]
	for _, key := range keys {
		c.keys = append(c.keys, c.name(key))
	}
	defer clear(c.keys)
	return c.server.cfg.Cache.GetItems(c.server.ctx, c.keys)
}

// measure returns the length of all values together and that of the longest one, in bytes.
func measure(items map[string]node.Item) (bytes, longest int) {
	for _, item := range items {
		bytes += len(item.Data)
		longest = max(longest, len(item.Data))
	}
	return bytes, longest
}

// replyItems adds the items to the replies in the order of keys, and returns how many there were.
func (c *conn) replyItems(keys [][]byte, items map[string]node.Item, cas bool) (found int) {
	for _, key := range keys {
		if item, ok := items[string(key)]; ok {
			c.replyItem(key, &item, cas)
			found++
		}
	}
	return found
}

// endItems ends the reply to a get.
func (c *conn) endItems(found, missing int, err error) {
	c.add(getHits, found)
	c.add(getMisses, missing)
	if found == 0 && err != nil && !errors.Is(err, node.ErrNotFound) {
		c.fail(err)
		return
	}
	c.reply("END")
}

func areKeys(keys [][]byte) bool {
	for _, key := range keys {
		if len(key) > maxKey {
			return false
		}
	}
	return true
}

// replyItem adds a line such as "VALUE key 0 5" to the replies, and the value.
func (c *conn) replyItem(key []byte, item *node.Item, cas bool) {
	c.out = append(append(append(c.out, "VALUE "...), key...), ' ')
	c.out = append(strconv.AppendUint(c.out, uint64(item.Flags), 10), ' ')
	c.out = strconv.AppendUint(c.out, uint64(len(item.Data)), 10)
	if cas {
		c.out = strconv.AppendUint(append(c.out, ' '), item.CAS, 10)
	}
	c.replyData(item.Data)
}

// getAndTouch answers gat and gats.
func (c *conn) getAndTouch(args [][]byte, cas bool) {
	expires, ok := parseExpiry(args[0])
	keys := args[1:]
	switch {
	case !ok:
		c.reply(badTime)
		return
	case !areKeys(keys):
		c.reply(badFormat)
		return
	}
	found, failed := 0, error(nil)
	for _, key := range keys {
		if c.writeErr != nil {
			return
		}
		item, err := c.touchItem(c.name(key), expires)
		switch {
		case err == nil:
			c.replyItem(key, &item, cas)
			found++
		case errors.Is(err, errUnknownOutcome): // the client would take a missing key for untouched
			c.fail(err)
			return
		case !errors.Is(err, node.ErrNotFound):
			failed = err
		}
	}
	c.endItems(found, len(keys)-found, failed)
}

// touchItem gets an item and changes the time when it expires. An Update does not load a missing
// key. So if the key is missing, touchItem loads it and tries once more.
func (c *conn) touchItem(key string, expires expiry) (node.Item, error) {
	c.add(touches, 1)
	if expires.past {
		return c.takeItem(key)
	}
	touch := node.Update{Op: node.Touch, TTL: expires.ttl}
	if item, err := c.change(key, touch); !errors.Is(err, node.ErrNotFound) {
		return item, err
	}
	if _, err := c.server.cfg.Cache.GetItem(c.server.ctx, key); err != nil {
		return node.Item{}, err
	}
	return c.change(key, touch)
}

// maxTakes is how often takeItem reads a key that others keep writing.
const maxTakes = 100

var errContended = errors.New("the key is written too often: try again later")

// takeItem gets an item and deletes it. The CAS number makes sure that it deletes no other item
// than the one that it returns.
func (c *conn) takeItem(key string) (node.Item, error) {
	for range maxTakes {
		item, err := c.server.cfg.Cache.GetItem(c.server.ctx, key)
		if err == nil {
			_, err = c.change(key, node.Update{Op: node.Delete, CAS: knownCAS(item.CAS)})
		}
		if !errors.Is(err, node.ErrConflict) {
			return item, err
		}
	}
	return node.Item{}, errContended
}
