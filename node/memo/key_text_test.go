package memo_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

type uuid [2]byte

func (u uuid) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, u[:]), nil }

func (u *uuid) UnmarshalText(text []byte) error {
	_, err := hex.Decode(u[:], text[:min(len(text), 2*len(u))])
	return err
}

// fullUUID has the layout and the text of the usual libraries' type.
type fullUUID [16]byte

func (u fullUUID) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:]), nil
}

func (u *fullUUID) UnmarshalText(text []byte) error {
	_, err := hex.Decode(u[:], fmt.Appendf(nil, "%.32s", bytes.ReplaceAll(text, []byte("-"), nil)))
	return err
}

// guid has the text of a UUID, but its bytes in another order.
type guid [16]byte

func (g guid) MarshalText() ([]byte, error) {
	slices.Reverse(g[:4])
	return fullUUID(g).MarshalText()
}

// removal is what "p2pcache rm" gets.
type removal struct{ group, key string }

// wantRemovedBy checks that Cache.Remove and each of a client's removals invalidate a key, and what
// is made of it.
func wantRemovedBy[K comparable](t *testing.T, key K, removals ...removal) {
	t.Helper()
	n := must(node.New(node.Config{Listen: "127.0.0.1:0"}))(t)
	defer n.Close()
	client := must(node.NewClient(node.ClientConfig{Server: n.Self().HTTPAddr}))(t)
	defer client.Close()
	var version atomic.Int64
	tags := must(memo.NewTags(n, defaults))(t)
	rows := must(memo.New(tags, "rows", memo.Config[K, int64]{Load: func(context.Context, K) (int64, error) { return version.Load(), nil }}))(t)
	pages := must(memo.New(tags, "pages", memo.Config[K, int64]{Load: rows.Get}))(t)
	wantFresh := func(how any, remove func() error) {
		t.Helper()
		must(pages.Get(t.Context(), key))(t)
		want := version.Add(1)
		must(0, remove())(t)
		if must(pages.Get(t.Context(), key))(t) != want {
			t.Errorf("%v is stale after %v", key, how)
		}
	}
	wantFresh("Remove", func() error { return rows.Remove(t.Context(), key) })
	wantFresh("a purge", func() error { return client.Purge(t.Context(), "rows") })
	if reflect.TypeFor[K]().Kind() != reflect.String {
		for _, text := range []string{"acme/1", "?misspelled=1"} {
			err := client.Remove(t.Context(), "rows", text)
			if err == nil || !strings.Contains(err.Error(), "must be of type") {
				t.Errorf("the removal of %s, which is no %T, returns %v", text, key, err)
			}
		}
	}
	for _, r := range removals {
		group, _ := n.Group(r.group)
		wantFresh(r, func() error { return group.Remove(t.Context(), r.key) })
		wantFresh(r, func() error { return client.Remove(t.Context(), r.group, r.key) })
	}
}

func TestAClientInvalidatesAKeyByItsText(t *testing.T) {
	type visit struct {
		User uuid
		Day  time.Time
	}
	byTag := func(text string) removal { return removal{memo.TagsGroup, "key rows@" + text} }
	byKey := func(text string) removal { return removal{"rows", text} }
	day := time.Date(2024, 5, 1, 2, 0, 0, 0, time.FixedZone("CEST", 2*60*60))
	long := strings.Repeat("k", 1000)

	wantRemovedBy(t, 42, byTag("42"), byKey("42"))
	wantRemovedBy(t, "!important", byKey("!important"))
	wantRemovedBy(t, long, byTag(long), byKey(long))
	wantRemovedBy(t, long[:128-len("key rows@")], byTag(long[:128-len("key rows@")]))
	wantRemovedBy(t, span{1, 2}, byTag("?From=1&To=2"), byKey("?To=2&From=1"))
	wantRemovedBy(t, uuid{0xab, 1}, byTag("ab01"), byTag("?0=171&1=1"), byKey("AB01"))
	wantRemovedBy(t, netip.MustParseAddr("2001:db8::7"), byTag("2001:db8::7"), byKey("2001:DB8:0::7"))
	wantRemovedBy(t, fullUUID{0: 0xab, 15: 1}, byTag("ab000000-0000-0000-0000-000000000001"), byKey("AB000000000000000000000000000001"))
	wantRemovedBy(t, fullUUID{}, byTag("00000000-0000-0000-0000-000000000000"))
	wantRemovedBy(t, guid{0xab}, byTag("000000ab-0000-0000-0000-000000000000"))
	wantRemovedBy(t, netip.Addr{})
	wantRemovedBy(t, time.Now())
	wantRemovedBy(t, day, byTag("2024-05-01T00:00:00Z"), byTag("2024-05-01T02:00:00+02:00"), byKey("2024-04-30T20:00:00-04:00"))
	wantRemovedBy(t, visit{uuid{0xab, 1}, day}, byTag("?Day=2024-05-01T00%3A00%3A00Z&User=ab01"))
	wantRemovedBy(t, visit{User: uuid{0xab, 1}}, byTag("?User.0=171&User.1=1"), byTag("?User=ab01"))
}

func TestUUIDHasOneTagThatItsTextInvalidates(t *testing.T) {
	id := fullUUID(bytes.Repeat([]byte{0xab}, 16))
	text := string(must(id.MarshalText())(t))
	for _, name := range []string{"rows", strings.Repeat("n", 100)} {
		n := must(node.New(node.Config{}))(t)
		defer n.Close()
		var version atomic.Int64
		load := func(context.Context, fullUUID) (int64, error) { return version.Load(), nil }
		rows := must(memo.New(must(memo.NewTags(n, defaults))(t), name, memo.Config[fullUUID, int64]{Load: load}))(t)
		tags, _ := n.Group(memo.TagsGroup)
		group, _ := n.Group(name)
		must(rows.Get(t.Context(), id))(t)
		if count := tags.Stats().Owned.Entries; count != 2 {
			t.Errorf("there are %d tags, want those of the cache and of the key", count)
		}
		before := version.Add(1) - 1
		must(0, group.RemovePrefix(t.Context(), "2026-05"))(t)
		if name == "rows" && must(rows.Get(t.Context(), id))(t) != before {
			t.Error("another prefix has invalidated the value")
		}
		tag := "key " + name + "@" + text
		for how, remove := range map[string]func() error{
			"its tag":           func() error { return tags.Remove(t.Context(), tag) },
			"a prefix of a tag": func() error { return tags.RemovePrefix(t.Context(), tag[:len(tag)-20]) },
			"a prefix of a key": func() error { return group.RemovePrefix(t.Context(), text[:3]) },
			"its first digit":   func() error { return group.RemovePrefix(t.Context(), text[:1]) },
		} {
			want := version.Add(1)
			must(0, remove())(t)
			if must(rows.Get(t.Context(), id))(t) != want {
				t.Errorf("the value is stale after the removal of %s", how)
			}
		}
	}
}

func TestATimeKeepsItsOffsetAndMatchesItsInstant(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		days := caches(c, "days", func(int) memo.Config[time.Time, int] {
			return memo.Config[time.Time, int]{LoadMany: func(_ context.Context, times []time.Time) (map[time.Time]int, error) {
				c.db.queries.Add(1)
				return map[time.Time]int{times[0].UTC(): times[0].Day()}, nil
			}}
		})
		midnight := time.Date(2024, 5, 1, 0, 0, 0, 0, time.FixedZone("", 90*60))
		for _, cache := range days {
			if got := must(cache.Get(t.Context(), midnight))(t); got != 1 {
				t.Errorf("Load has got day %d", got)
			}
			c.check(cache.Remove(t.Context(), midnight.UTC()))
		}
		if queries := c.db.queries.Load(); queries != 3 {
			t.Errorf("there were %d queries, want one after each removal", queries)
		}
	})
}

func TestATimeKeepsItsZone(t *testing.T) {
	newYork := must(time.LoadLocation("America/New_York"))(t)
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		for _, days := range caches(c, "days", func(int) memo.Config[time.Time, time.Duration] {
			return memo.Config[time.Time, time.Duration]{Load: func(_ context.Context, day time.Time) (time.Duration, error) {
				return day.AddDate(0, 0, 1).Sub(day), nil
			}}
		}) {
			if got := must(days.Get(t.Context(), time.Date(2026, 3, 8, 0, 0, 0, 0, newYork)))(t); got != 23*time.Hour {
				t.Errorf("the first day of summer time has %v", got)
			}
		}
	})
}

func TestAKeyWhoseTextLosesAFieldIsRefused(t *testing.T) {
	type tenantDay struct {
		time.Time
		tenant string
	}
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		days := must(memo.New(c.tags[0], "days", memo.Config[tenantDay, string]{
			Load: func(_ context.Context, key tenantDay) (string, error) { return key.tenant, nil },
		}))(t)
		if got, err := days.Get(t.Context(), tenantDay{time.Now(), "acme"}); err == nil {
			t.Errorf("got %q", got)
		}
	})
}

func TestOpaqueKeysAreHiddenInStructsAndTags(t *testing.T) {
	type session struct{ Tenant, Token string }
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		sessions := caches(c, "sessions", func(i int) memo.Config[session, int] {
			return memo.Config[session, int]{
				GroupConfig: node.GroupConfig{OpaqueKeys: true}, Local: i == 1,
				Load: func(_ context.Context, key session) (int, error) { return 0, fmt.Errorf("%v: %w", key, errDown) },
			}
		})
		c.tags[2].SetBypass(func(context.Context) bool { return true })
		key := session{"a", "s3cr3t t0ken"}
		for _, cache := range sessions {
			if _, err := cache.GetMany(t.Context(), []session{key}); !errors.Is(err, errDown) || strings.Contains(err.Error(), "s3cr3t") {
				t.Errorf("got %v", err)
			}
		}
		tags, _ := c.nodes[0].Group(memo.TagsGroup)
		c.check(tags.RemovePrefix(t.Context(), "key sessions@?Tenant=a&Token=s3cr3t"))
		if !c.log.has("prefix invalidation") || c.log.has("s3cr3t") {
			t.Error("the log should have the invalidation, without its key")
		}
	})
}

type binaryToken [4]byte

func (t binaryToken) String() string { return hex.EncodeToString(t[:]) }

func TestOpaqueKeysAreHiddenAsALoaderPrintsThem(t *testing.T) {
	sessions := must(memo.New(alone(t), "sessions", memo.Config[binaryToken, int]{
		GroupConfig: node.GroupConfig{OpaqueKeys: true},
		Load: func(_ context.Context, key binaryToken) (int, error) {
			if key[0] == 0 {
				panic(key)
			}
			return 0, fmt.Errorf("session %v", key)
		},
	}))(t)
	for _, key := range []binaryToken{{0, 1, 2, 3}, {4, 5, 6, 7}} {
		if _, err := sessions.Get(t.Context(), key); !strings.HasSuffix(fmt.Sprint(err), " xxxxx") {
			t.Errorf("got %v", err)
		}
	}
}
