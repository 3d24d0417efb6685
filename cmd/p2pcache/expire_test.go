package main_test

import (
	"strings"
	"testing"
)

func TestExpireChangesTTL(t *testing.T) {
	startNode(t)
	for _, key := range []string{"a", "b"} {
		want(t, p2p("", "put", "notes", key, "v"), 0, "")
	}
	want(t, p2p("", "expire", "notes", "a", "b", "2 days"), 0, "")
	for _, key := range []string{"a", "b"} {
		if r := p2p("", "ttl", "notes", key); r.code != 0 || !strings.HasPrefix(r.out, "47h") && r.out != "48h0m0s\n" {
			t.Errorf("%s lives for %s%s, want two days", key, r.out, r.err)
		}
		want(t, p2p("", "get", "notes", key), 0, "v")
	}
	want(t, p2p("", "expire", "notes", "a", "60", "--json"), 0, `{"group":"notes","key":"a","ttl_seconds":60}`+"\n")
	wantError(t, p2p("", "expire", "notes", "absent", "1m"), 4, `expire notes "absent": `)
	wrongCalls{
		{"expire notes a", "expire: expected GROUP KEY... TTL, got 2 arguments"},
		{"expire notes a b", `TTL "b": must be a duration such as`},
		{"expire notes a 0", "must be a positive duration"},
	}.check(t)
}
