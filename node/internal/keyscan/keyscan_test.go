package keyscan_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keyscan"
)

func TestPagesHaveEachLiveKeyOnceAndInOrder(t *testing.T) {
	stored := []string{"", strings.Repeat("long", 100)}
	for i := range 600 {
		stored = append(stored, fmt.Sprint(i*7919%400)) // some come twice
	}
	live := func(key string) bool { return !strings.HasPrefix(key, "2") }
	want := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(stored))), func(key string) bool { return !live(key) })
	for _, maxBytes := range []int{0, 100, 1000, 1 << 20} {
		var got []string
		for from, more := "", true; more; more = from != "" {
			page, err := keyscan.Scan(t.Context(), func(yield func(string, bool) bool) {
				for _, key := range stored {
					if !yield(key, key >= from) {
						return
					}
				}
			}, live, maxBytes)
			if err != nil || len(page.Keys) > max(1, maxBytes/16) {
				t.Fatalf("a page of %d bytes has %d keys: %v", maxBytes, len(page.Keys), err)
			}
			got, from = append(got, page.Keys...), page.Next
		}
		if !slices.Equal(got, want) {
			t.Errorf("pages of %d bytes: got %q, want %q", maxBytes, got, want)
		}
	}
}

func TestScanUsesQuarterOfTimeAndHonorsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		var worked time.Duration
		_, err := keyscan.Scan(ctx, func(yield func(string, bool) bool) {
			for ; yield("key", false); worked += time.Microsecond {
				time.Sleep(time.Microsecond)
			}
		}, nil, 100)
		if !errors.Is(err, context.DeadlineExceeded) || (worked-50*time.Millisecond).Abs() > 5*time.Millisecond {
			t.Errorf("worked for %v of 200 ms, and ended with %v", worked, err)
		}
	})
}
