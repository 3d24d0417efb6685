package pages

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

const (
	// HotPath is the path of the page with a Hot as JSON.
	HotPath = "/debug/hot"

	// Unmasked is the URL parameter with which HotPath has the secret keys themselves. It has an
	// effect only for those who may read KeysPath.
	Unmasked = "unmasked"

	// ownHotPath is the path of the page with the Hot of a single member.
	ownHotPath = "/debug/hot/own"

	// maxHotKeys is how many keys a member tells of each kind, and hotKeys how many are shown. A
	// key that is requested through many members may be on none of the first places.
	maxHotKeys = 100
	hotKeys    = 20

	// maskBytes is how much of its HMAC stands for a secret key.
	maskBytes = 4
)

// Hot is the JSON document with the keys that are requested most and those with the longest values.
type Hot struct {
	// Seconds is for how long Gets were counted: up to ten minutes. They are estimates.
	Seconds float64 `json:"seconds"`

	Requested []HotKey `json:"requested"` // the most requested first
	Largest   []HotKey `json:"largest"`   // the longest value first

	// Silent lists the members that did not answer.
	Silent []string `json:"silent,omitempty"`
}

// HotKey is a key of a Hot.
type HotKey struct {
	Group string `json:"group"`

	// Key is the key as text. If it is not valid UTF-8, KeyBase64 has its bytes.
	Key       string `json:"key"`
	KeyBase64 []byte `json:"key_base64,omitempty"`

	// Secret says that the group has no origin. Key is then a mask, except with Unmasked.
	Secret bool `json:"secret,omitempty"`

	Gets  uint64 `json:"gets,omitempty"`  // in Requested
	Bytes int    `json:"bytes,omitempty"` // in Largest: the length of the value or object
}

func hotKey(group, key string) HotKey {
	if utf8.ValidString(key) {
		return HotKey{Group: group, Key: key}
	}
	return HotKey{Group: group, Key: strings.ToValidUTF8(key, "\uFFFD"), KeyBase64: []byte(key)}
}

// id returns the group and the exact key.
func (k HotKey) id() [2]string {
	if k.KeyBase64 != nil {
		return [2]string{k.Group, string(k.KeyBase64)}
	}
	return [2]string{k.Group, k.Key}
}

// scanShare is which part of a core a node spends at most on looking for its largest keys.
const scanShare = 0.01

// ownHot returns a function that returns the Hot of n itself.
func ownHot(n Node) func() Hot {
	var mu sync.Mutex // guards following
	var largest []HotKey
	var next time.Time // when to look for them again
	return func() Hot {
		requested, counted := n.MostRequested(maxHotKeys)
		doc := Hot{Seconds: Seconds(counted), Requested: []HotKey{}}
		for _, k := range requested {
			hot := hotKey(k.Group, k.Key)
			hot.Gets, hot.Secret = k.Gets, k.Secret
			doc.Requested = append(doc.Requested, hot)
		}
		mu.Lock()
		defer mu.Unlock()
		if began := time.Now(); !began.Before(next) {
			largest = largestKeys(n)
			next = time.Now().Add(time.Duration(float64(time.Since(began)) / scanShare))
		}
		doc.Largest = largest
		return doc
	}
}

func largestKeys(n Node) []HotKey {
	keys := []HotKey{}
	for _, k := range n.Largest(maxHotKeys) {
		large := hotKey(k.Group, k.Key)
		large.Bytes, large.Secret = k.Bytes, k.Secret
		keys = append(keys, large)
	}
	return keys
}

// serveHot adds up what all members tell. It asks them for unmasked keys, because each member has
// masks of its own.
func (c *cluster) serveHot(w http.ResponseWriter, r *http.Request) {
	docs, silent := gather(r.Context(), c, ownHotPath, url.Values{Unmasked: {""}}, c.shown.ownHot)
	if !r.URL.Query().Has(Unmasked) || !c.pages.isOperator(r, false) {
		docs = masked(c.shown.maskKey, docs...) // before the merge, whose order would betray keys
	}
	sum := mergeHot(docs)
	sum.Silent = silent
	writeJSON(w, sum)
}

func (c *cluster) serveOwnHot(w http.ResponseWriter, r *http.Request) {
	doc := c.shown.ownHot()
	if !r.URL.Query().Has(Unmasked) || !c.pages.isOperator(r, true) {
		doc = masked(c.shown.maskKey, doc)[0]
	}
	writeJSON(w, doc)
}

// masked returns copies of docs with masks for the keys of each group that is secret on any member.
// A mask tells keys apart. It is an HMAC with a random key, because a short cache key could be
// found from a plain hash by trying all candidates.
func masked(hmacKey []byte, docs ...Hot) []Hot {
	isSecret := map[string]bool{}
	for _, doc := range docs {
		for _, k := range slices.Concat(doc.Requested, doc.Largest) {
			isSecret[k.Group] = isSecret[k.Group] || k.Secret
		}
	}
	mask := func(keys []HotKey) []HotKey {
		keys = slices.Clone(keys)
		for i, k := range keys {
			if isSecret[k.Group] {
				mac := hmac.New(sha256.New, hmacKey)
				mac.Write([]byte(k.id()[1]))
				text := "xxxxx-" + hex.EncodeToString(mac.Sum(nil)[:maskBytes])
				keys[i] = HotKey{Group: k.Group, Key: text, Secret: true, Gets: k.Gets, Bytes: k.Bytes}
			}
		}
		return keys
	}
	docs = slices.Clone(docs)
	for i, doc := range docs {
		docs[i].Requested, docs[i].Largest = mask(doc.Requested), mask(doc.Largest)
	}
	return docs
}

// mergeHot returns the first keys of all members together. Members that hold copies of a value may
// hold different versions of it; the longest counts.
func mergeHot(docs []Hot) (sum Hot) {
	requested, largest := map[[2]string]HotKey{}, map[[2]string]HotKey{}
	for _, doc := range docs {
		sum.Seconds = max(sum.Seconds, doc.Seconds)
		for _, k := range doc.Requested {
			k.Gets += requested[k.id()].Gets
			requested[k.id()] = k
		}
		for _, k := range doc.Largest {
			k.Bytes = max(k.Bytes, largest[k.id()].Bytes)
			largest[k.id()] = k
		}
	}
	sum.Requested, sum.Largest = firstKeys(requested), firstKeys(largest)
	return sum
}

func firstKeys(keys map[[2]string]HotKey) []HotKey {
	first := make([]HotKey, 0, len(keys))
	for _, k := range keys {
		first = append(first, k)
	}
	slices.SortFunc(first, func(a, b HotKey) int {
		return cmp.Or(cmp.Compare(b.Gets, a.Gets), cmp.Compare(b.Bytes, a.Bytes), strings.Compare(a.Group, b.Group), strings.Compare(a.Key, b.Key))
	})
	return first[:min(len(first), hotKeys)]
}
