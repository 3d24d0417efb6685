package pages

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

const (
	// KeysPath is the path of the page with a Keys as JSON. Its query has member and group, and may
	// have prefix, from and bytes. from is the Next of the page before.
	KeysPath = "/debug/keys"

	// ownKeysPath is KeysPath for the keys of the member that is asked.
	ownKeysPath = "/debug/keys/own"

	// MaxKeysBytes is about the most that the keys of one page take in memory.
	MaxKeysBytes = 4 << 20
)

// Keys is the JSON document with a page of the keys that one member holds.
type Keys struct {
	HasGroup bool     `json:"has_group"`
	Keys     [][]byte `json:"keys"` // sorted

	// Next is absent on the last page. It lacks the prefix, so that a request has room for both.
	Next []byte `json:"next,omitempty"`

	// Error says why the member did not answer.
	Error string `json:"error,omitempty"`
}

// serveKeys passes a request on to a member, because operators may reach only one of them.
func (s *shownNode) serveKeys(w http.ResponseWriter, r *http.Request) {
	query, all := r.URL.Query(), s.node.Members()
	name := query.Get("member")
	at := slices.IndexFunc(all, func(m node.Member) bool { return m.Name == name })
	var doc Keys
	switch {
	case name == s.node.Self().Name:
		doc = s.ownKeys(r.Context(), query)
	case at < 0:
		doc.Error = "not a member of the cluster"
	default:
		if err := s.ask(r.Context(), all[at], ownKeysPath, query, &doc); err != nil {
			doc = Keys{Error: err.Error()}
		}
	}
	writeJSON(w, doc)
}

func (s *shownNode) serveOwnKeys(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, s.ownKeys(r.Context(), r.URL.Query()))
}

// ownKeys makes one scan at a time, so that several operators cost no more than one.
func (s *shownNode) ownKeys(ctx context.Context, query url.Values) Keys {
	g, ok := s.node.Group(query.Get("group"))
	if !ok {
		return Keys{}
	}
	select {
	case <-ctx.Done():
		return Keys{Error: ctx.Err().Error()}
	case s.scanning <- struct{}{}:
		defer func() { <-s.scanning }()
	}
	maxBytes, err := strconv.Atoi(query.Get("bytes"))
	if err != nil {
		maxBytes = MaxKeysBytes
	}
	prefix := query.Get("prefix")
	keys, next, err := hook.Of(g).HeldKeys(ctx, prefix, prefix+query.Get("from"), min(maxBytes, MaxKeysBytes))
	if err != nil {
		return Keys{Error: err.Error()}
	}
	doc := Keys{HasGroup: true, Keys: make([][]byte, len(keys))}
	for i, key := range keys {
		doc.Keys[i] = []byte(key)
	}
	if next != "" {
		doc.Next = []byte(next[len(prefix):])
	}
	return doc
}
