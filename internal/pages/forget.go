package pages

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/internal/tlsfault"
	"github.com/p2pcache/p2pcache/node"
)

const (
	// forgetPath takes a POST with ?name=, and makes all members forget that lost member. With
	// &restore=true, they also restore their snapshots without it. ownForgetPath does that for the
	// member that is asked. Both answer with a Forgotten.
	forgetPath    = "/debug/forget"
	ownForgetPath = "/debug/forget/own"

	maxForgottenBytes = 1 << 20
)

// Forgetting is a request to forget a member.
type Forgetting struct {
	Name string

	// Restore also lets snapshots be restored without the member: see node.Node.RestoreWithout.
	Restore bool
}

func forgettingOf(r *http.Request) Forgetting {
	query := r.URL.Query()
	return Forgetting{Name: query.Get("name"), Restore: query.Get("restore") == "true"}
}

func (f Forgetting) query() string {
	query := url.Values{"name": {f.Name}}
	if f.Restore {
		query.Set("restore", "true")
	}
	return query.Encode()
}

// concerns reports whether the request has failed if it does not reach m. A static list still has
// its dead members. Its live ones list no lost members, and tell each other whom they stop waiting
// for.
func (f Forgetting) concerns(m node.Member) bool {
	isStatic := m.GossipAddr == ""
	return m.Name != f.Name && (f.Restore || !isStatic)
}

// nothingDone returns the answer of members that have neither listed the member nor waited for it.
func (f Forgetting) nothingDone() Forgotten {
	if f.Restore {
		return Forgotten{Name: f.Name, Restoring: []string{}}
	}
	return Forgotten{Name: f.Name}
}

// Forgotten is the JSON document that says which members have forgotten a lost one.
type Forgotten struct {
	Name    string    `json:"name"`
	By      int       `json:"by"` // the number of members that had listed it
	NotTold []Failure `json:"not_told,omitempty"`

	// Restoring has the members whose snapshots were waiting for it. It is nil unless Restore was
	// asked for.
	Restoring []string `json:"restoring,omitzero"`
}

// Forget asks the node at server, a URL or host:port, to call node.Node.ForgetLost on all members.
// keys and config may be nil.
func Forget(ctx context.Context, keys *access.Keys, config *tls.Config, server string, f Forgetting) (Forgotten, error) {
	if !strings.Contains(server, "://") {
		server = "http://" + server
	}
	return postForget(ctx, keys, config, strings.TrimSuffix(server, "/")+forgetPath, f)
}

// postForget uses no proxy and follows no redirect.
func postForget(ctx context.Context, keys *access.Keys, config *tls.Config, to string, f Forgetting) (doc Forgotten, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to+"?"+f.query(), nil)
	if err != nil {
		return doc, err
	}
	if req.URL.Path == ownForgetPath {
		req.Header.Set("Gocache-Hop", "1") // see hook.Inspector.MayBeMember
	}
	keys.Sign(req)
	req.Header["Idempotency-Key"] = nil // net/http may retry if an idle connection turns out closed
	direct := &http.Transport{DialTLSContext: tlsfault.Dialer(func() *tls.Config { return config }), DisableKeepAlives: true}
	reply, err := keys.Transport(direct).RoundTrip(req)
	if err != nil {
		return doc, err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(io.LimitReader(reply.Body, maxForgottenBytes))
	switch {
	case err != nil:
	case reply.StatusCode == http.StatusNotFound:
		err = errNoPage
	case reply.StatusCode != http.StatusOK:
		err = access.Page{Host: req.URL.Host, Code: reply.StatusCode, Status: reply.Status, Body: body}.Err()
	default:
		err = json.Unmarshal(body, &doc)
	}
	return doc, err
}

func (c *cluster) serveForget(w http.ResponseWriter, r *http.Request) {
	n, f := c.shown.node, forgettingOf(r)
	self, all := n.Self().Name, n.Members()
	docs := make([]Forgotten, len(all))
	errs := forEachMember(r.Context(), all, func(ctx context.Context, i int) (err error) {
		if all[i].Name == self {
			docs[i] = forgetHere(n, f)
		} else {
			docs[i], err = postForget(ctx, c.pages.cfg.Keys, n.TLS(), c.shown.scheme()+all[i].HTTPAddr+ownForgetPath, f)
		}
		if !f.concerns(all[i]) {
			return nil
		}
		return err
	})
	doc := f.nothingDone()
	for _, own := range docs {
		doc.By += own.By
		doc.Restoring = append(doc.Restoring, own.Restoring...)
	}
	doc.NotTold = failures(all, errs)
	writeJSON(w, doc)
}

func (s *shownNode) serveOwnForget(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, forgetHere(s.node, forgettingOf(r)))
}

func forgetHere(n Node, f Forgetting) Forgotten {
	doc := f.nothingDone()
	if f.Restore && n.RestoreWithout(f.Name) { // first: a snapshot may not wait for a forgotten member
		doc.Restoring = []string{n.Self().Name}
	}
	if n.ForgetLost(f.Name) {
		doc.By = 1
	}
	return doc
}
