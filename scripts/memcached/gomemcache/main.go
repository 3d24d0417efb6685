// Command gomemcache checks p2pcache with the client of Go programs. Argument: the HOST:PORT of
// --memcached. With MEMCACHE_PASSWORD, it logs in.
package main

import (
	"bytes"
	"errors"
	"log"
	"os"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

func main() {
	cache := memcache.New(os.Args[1])
	cache.Timeout = 10 * time.Second // the machine may be busy
	if password := os.Getenv("MEMCACHE_PASSWORD"); password != "" {
		// One login is enough, because a single goroutine keeps using one connection.
		check(cache.Set(&memcache.Item{Key: "login", Value: []byte("anybody " + password)}))
		_, err := cache.Get("login")
		want(err, memcache.ErrCacheMiss)
	}
	check(cache.DeleteAll())
	check(cache.Ping())

	large := bytes.Repeat([]byte("\x00\r\n\xff"), 1<<18)
	check(cache.Set(&memcache.Item{Key: "large", Value: large, Flags: 7, Expiration: 60}))
	item, err := cache.Get("large")
	check(err)
	if !bytes.Equal(item.Value, large) || item.Flags != 7 {
		log.Fatal("large: another value or other flags")
	}
	item.Value = []byte("1")
	check(cache.CompareAndSwap(item))
	want(cache.CompareAndSwap(item), memcache.ErrCASConflict)

	_, err = cache.Get("missing")
	want(err, memcache.ErrCacheMiss)
	want(cache.Add(item), memcache.ErrNotStored)
	want(cache.Replace(&memcache.Item{Key: "missing"}), memcache.ErrNotStored)
	if count, err := cache.Increment("large", 41); err != nil || count != 42 {
		log.Fatalf("incremented to %d, %v, want 42", count, err)
	}
	check(cache.Touch("large", 100))
	found, err := cache.GetMulti([]string{"large", "missing"})
	check(err)
	if len(found) != 1 || string(found["large"].Value) != "42" {
		log.Fatalf("got %v, want only large", found)
	}
	check(cache.Delete("large"))
	want(cache.Delete("large"), memcache.ErrCacheMiss)
}

func check(err error) { want(err, nil) }

func want(got, want error) {
	if !errors.Is(got, want) {
		log.Fatalf("got the error %v, want %v", got, want)
	}
}
