package pages

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// RingPath is the path of the page with a Ring as JSON.
const RingPath = "/debug/ring"

// Ring is the JSON document with the members as one node sees them.
type Ring struct {
	// Self is the name of the member that answers.
	Self string `json:"self"`

	// RingHash is equal on nodes with equal rings. It has at most 53 bits, so every JSON parser
	// keeps its exact value.
	RingHash uint64 `json:"ring_hash"`

	// View is the view that the members have agreed on, as far as the node knows.
	View *View `json:"view,omitempty"`

	// Members are all members that the node knows, including itself and those outside the view.
	Members []Member `json:"members"`

	// Lost are the members that died within the last hour and are not back, the latest first. They
	// are not in Members.
	Lost []LostMember `json:"lost,omitempty"`

	// Owners are the owners of the requested key, in the order in which they follow on the ring. It
	// is absent if no key was requested.
	Owners []Member `json:"owners,omitempty"`
}

// Member is a member of a Ring.
type Member struct {
	Name       string `json:"name"`
	HTTPAddr   string `json:"http_addr"`             // host:port
	GossipAddr string `json:"gossip_addr,omitempty"` // host:port; absent without gossip
	Zone       string `json:"zone,omitempty"`
	Weight     int    `json:"weight"`
	Draining   bool   `json:"draining"`            // not on the ring: leaving or unreached
	Unreached  bool   `json:"unreached,omitempty"` // other members cannot reach it at its addresses
}

// LostMember is a member that has disappeared without leaving.
type LostMember struct {
	Name   string    `json:"name"`
	Addr   string    `json:"addr"` // host:port
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"` // in plain words, such as "connection refused"
}

// serveRing serves the ring. With ?group=&key=, it adds the owners of the key, or the first n of
// them.
func serveRing(n Node) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		stats := n.Stats()
		doc := Ring{Self: n.Self().Name, RingHash: stats.RingHash, View: viewOf(stats), Members: members(n.Members())}
		// A member may be lost between the two calls.
		doc.Lost = slices.DeleteFunc(lost(n), func(l LostMember) bool {
			return slices.ContainsFunc(doc.Members, func(m Member) bool { return m.Name == l.Name })
		})
		q, err := url.ParseQuery(r.URL.RawQuery)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if q.Has("group") || q.Has("key") || q.Has("n") {
			limit, code, err := ownersLimit(n, q, len(doc.Members))
			if err != nil {
				http.Error(w, err.Error(), code)
				return
			}
			doc.Owners = members(n.Owners(q.Get("group"), q.Get("key"), limit))
		}
		writeJSON(w, doc)
	}
}

// ownersLimit returns how many owners q asks for. If q is invalid, it returns an HTTP status and an
// error.
func ownersLimit(n Node, q url.Values, all int) (limit, code int, err error) {
	if !q.Has("group") || !q.Has("key") {
		return 0, http.StatusBadRequest, fmt.Errorf("the URL parameters \"group\" and \"key\" are both required, as in %s?group=GROUP&key=KEY", RingPath)
	}
	if _, ok := n.Group(q.Get("group")); !ok {
		return 0, http.StatusNotFound, fmt.Errorf("unknown group %q", q.Get("group"))
	}
	if !q.Has("n") {
		return all, 0, nil
	}
	limit, err = strconv.Atoi(q.Get("n"))
	if err != nil || limit < 1 {
		return 0, http.StatusBadRequest, fmt.Errorf(`URL parameter "n" must be a positive integer, got %q`, q.Get("n"))
	}
	return min(limit, all), 0, nil
}

func members(from []node.Member) []Member {
	to := make([]Member, len(from))
	for i, m := range from {
		to[i] = Member(m)
	}
	return to
}

// lost returns the lost members. Their times are precise to a millisecond.
func lost(n Node) []LostMember {
	var all []LostMember
	for _, m := range n.Lost() {
		m.Since = m.Since.UTC().Truncate(time.Millisecond)
		all = append(all, LostMember(m))
	}
	return all
}

// serveJSON serves what a function returns.
func serveJSON[T any](doc func() T) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, doc()) }
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	// Errors mean that the client is gone.
	_ = json.NewEncoder(w).Encode(v)
}
