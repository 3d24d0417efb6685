package pages

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// KeyPath is the path of the page with a Key as JSON: ?group=&key=.
const KeyPath = "/debug/key"

// heldPath is the path of the page that tells what a single member holds of a key.
const heldPath = "/debug/held"

// Key is the JSON document that tells who owns a key and who holds it.
type Key struct {
	// Position is the position of the key on the ring, from 0 to 1.
	Position float64 `json:"position"`

	// Owners are the owners of the key: first the present owner, then the member that would be
	// next, and so on.
	Owners []Member `json:"owners"`

	// Held lists the members that hold the key.
	Held []HeldBy `json:"held"`

	// Silent lists the members that did not answer, or that are in Withheld.
	Silent []string `json:"silent,omitempty"`

	// Withheld lists the members that may have an entry, but cannot serve it yet.
	Withheld []string `json:"withheld,omitempty"`
}

// Held describes what one member holds of a key.
type Held struct {
	From       node.Source `json:"from"`             // local: owned; hot: a copy; stale: expired
	Absent     bool        `json:"absent,omitempty"` // the origin does not have the key
	Bytes      int         `json:"bytes"`
	TTLSeconds float64     `json:"ttl_seconds"` // 0 means that it does not expire
}

// HeldBy names a member and describes what it holds of a key.
type HeldBy struct {
	Member string `json:"member"`
	Held
}

// Seconds returns d in seconds for JSON, rounded to milliseconds.
func Seconds(d time.Duration) float64 { return math.Round(d.Seconds()*1e3) / 1e3 }

// errWithheld is sent with the status 503.
var errWithheld = errors.New("the member may have an entry, but cannot serve it yet")

// heldHere returns what n itself holds of a key, or nil if it holds nothing.
func heldHere(n Node, group, key string) (*Held, error) {
	g, ok := n.Group(group)
	if !ok {
		return nil, fmt.Errorf("%w %q", node.ErrUnknownGroup, group)
	}
	h, ok := hook.Of(g).Held(key)
	if h.Withheld {
		return nil, errWithheld
	}
	if !ok {
		return nil, nil
	}
	return &Held{From: node.Source(h.From), Absent: h.Absent, Bytes: h.Bytes, TTLSeconds: Seconds(h.TTL)}, nil
}

// groupAndKey returns the group and the key in the query of r.
func groupAndKey(r *http.Request) (group, key string, err error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err == nil && (!q.Has("group") || !q.Has("key")) {
		err = errors.New("the URL parameters \"group\" and \"key\" are both required, as in ?group=GROUP&key=KEY")
	}
	return q.Get("group"), q.Get("key"), err
}

func serveHeld(n Node) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		group, key, err := groupAndKey(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		switch held, err := heldHere(n, group, key); {
		case errors.Is(err, errWithheld):
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case err != nil:
			http.Error(w, err.Error(), http.StatusNotFound)
		default:
			writeJSON(w, held)
		}
	}
}

func (c *cluster) serveKey(w http.ResponseWriter, r *http.Request) {
	group, key, err := groupAndKey(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	n := c.shown.node
	own, ownErr := heldHere(n, group, key)
	if errors.Is(ownErr, node.ErrUnknownGroup) {
		http.Error(w, ownErr.Error(), http.StatusNotFound)
		return
	}
	all := n.Members()
	doc := Key{Position: n.Position(group, key), Owners: members(n.Owners(group, key, len(all))), Held: []HeldBy{}}
	var mu sync.Mutex // guards doc
	c.askMembers(r.Context(), all, heldPath, url.Values{"group": {group}, "key": {key}}, func(i int, page []byte, err error) {
		var held *Held
		switch {
		case all[i].Name == n.Self().Name:
			held, err = own, ownErr
		case err == nil:
			err = json.Unmarshal(page, &held)
		case strings.TrimSpace(string(page)) == errWithheld.Error():
			err = errWithheld
		}
		mu.Lock()
		defer mu.Unlock()
		if errors.Is(err, errWithheld) {
			doc.Withheld = append(doc.Withheld, all[i].Name)
		}
		switch {
		case err != nil:
			doc.Silent = append(doc.Silent, all[i].Name)
		case held != nil:
			doc.Held = append(doc.Held, HeldBy{all[i].Name, *held})
		}
	})
	slices.SortFunc(doc.Held, func(a, b HeldBy) int { return strings.Compare(a.Member, b.Member) })
	slices.Sort(doc.Silent)
	slices.Sort(doc.Withheld)
	writeJSON(w, doc)
}
