package lru_test

import (
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/lru"
)

func TestReadManyReadsEachKeyInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCache(t, lru.Config{})
		var keys []string
		stored := map[string]lru.Entry{}
		for i := range 20_001 { // so many that some are not in their home bucket
			key := numbered(i) + strings.Repeat("long", i%97)
			keys = append(keys, key)
			forms := []lru.Entry{
				{Value: []byte(key)}, {Absent: true}, {Value: []byte(key), TTL: time.Hour, Version: 7, Mark: 9, Kind: lru.Hot},
			}
			if form := i % (len(forms) + 1); form < len(forms) {
				stored[key] = forms[form]
				set(c, key, forms[form])
			}
		}
		var e lru.Entry
		calls := 0
		c.ReadMany(new(uptime.Instant), keys, &e, func(i int, ok bool) {
			if want, held := stored[keys[calls]]; i != calls || ok != held || ok && !reflect.DeepEqual(e, want) {
				t.Fatalf("call %d: key %d, %+v, %v; want %+v, %v", calls, i, e, ok, want, held)
			}
			calls++
		})
		if calls != len(keys) {
			t.Errorf("%d calls for %d keys", calls, len(keys))
		}
	})
}

func TestReadManySkipsConcurrentlyRemovedKeys(t *testing.T) {
	c := newCache(t, lru.Config{})
	fill(t, c, 0, 2)
	c.ReadMany(new(uptime.Instant), []string{numbered(0), numbered(1)}, new(lru.Entry), func(i int, ok bool) {
		if ok != (i == 0) {
			t.Errorf("key %d was found: %v", i, ok)
		}
		c.Purge()
	})
}

func TestReadManyCountsTTLsFromItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCache(t, lru.Config{})
		set(c, "expired", lru.Entry{TTL: time.Minute})
		set(c, "plain", lru.Entry{TTL: time.Hour})
		set(c, "versioned", lru.Entry{TTL: time.Hour, Version: uint64(time.Now().UnixNano())})
		<-time.After(time.Minute)
		var e lru.Entry
		var found []time.Duration
		c.ReadMany(new(uptime.Instant), []string{"expired", "plain", "versioned"}, &e, func(_ int, ok bool) {
			if ok {
				found = append(found, e.TTL)
			}
		})
		if want := []time.Duration{59 * time.Minute, 59 * time.Minute}; !reflect.DeepEqual(found, want) {
			t.Errorf("found TTLs %v, want %v", found, want)
		}
	})
}
