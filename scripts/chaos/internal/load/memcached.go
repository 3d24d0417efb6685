package load

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

// memcachedTimeout is longer than the nodes' own limit of a load, so that they report the error.
const memcachedTimeout = 15 * time.Second

// NewMemcached returns a client for one process that speaks memcached's protocol at addr. Its calls
// take no context: they fail when alive ends, or after 15 seconds. Its Get sends "gets".
func NewMemcached(alive context.Context, addr string) *memcache.Client {
	client := memcache.New(addr)
	client.Timeout, client.MaxIdleConns = memcachedTimeout, maxIdleConns
	client.DialContext = func(_ context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{Timeout: memcachedTimeout}).DialContext(alive, network, addr)
		if err == nil {
			context.AfterFunc(alive, func() { conn.Close() })
		}
		return conn, err
	}
	return client
}

// doMemcached sends the command that does what an HTTP method does.
func (l *Load) doMemcached(client *memcache.Client, method, key string, body []byte) ([]byte, error) {
	switch method {
	case http.MethodPut:
		return nil, client.Set(&memcache.Item{Key: key, Value: body, Expiration: int32(l.cfg.TTL.Seconds())})
	case http.MethodDelete:
		if err := client.Delete(key); !errors.Is(err, memcache.ErrCacheMiss) {
			return nil, err
		}
		return nil, nil
	}
	item, err := client.Get(key)
	switch {
	case errors.Is(err, memcache.ErrCacheMiss):
		return nil, errNotFound
	case err != nil:
		return nil, err
	}
	return item.Value, nil
}
