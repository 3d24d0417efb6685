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
)

const (
	// forgetPath takes a POST with ?name=, and makes all members forget that lost member.
	// ownForgetPath does that for the member that is asked. Both answer with a Forgotten.
	forgetPath    = "/debug/forget"
	ownForgetPath = "/debug/forget/own"

	maxForgottenBytes = 1 << 20
)

// Forgotten is the JSON document that says which members have forgotten a lost one.
type Forgotten struct {
	Name    string    `json:"name"`
	By      int       `json:"by"` // the number of members that had listed it
	NotTold []Failure `json:"not_told,omitempty"`
}

// Forget asks the node at server, a URL or host:port, to take a member off all members' lists of
// lost ones. keys and config may be nil.
func Forget(ctx context.Context, keys *access.Keys, config *tls.Config, server, name string) (Forgotten, error) {
	if !strings.Contains(server, "://") {
		server = "http://" + server
	}
	return postForget(ctx, keys, config, strings.TrimSuffix(server, "/")+forgetPath, name)
}

// postForget uses no proxy and follows no redirect.
func postForget(ctx context.Context, keys *access.Keys, config *tls.Config, to, name string) (doc Forgotten, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to+"?"+url.Values{"name": {name}}.Encode(), nil)
	if err != nil {
		return doc, err
	}
	if req.URL.Path == ownForgetPath {
		req.Header.Set("Gocache-Hop", "1") // see Node.MayBeMember
	}
	keys.Sign(req)
	reply, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(req)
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
	n, doc := c.shown.node, Forgotten{Name: r.URL.Query().Get("name")}
	self, all := n.Self().Name, n.Members()
	docs := make([]Forgotten, len(all))
	errs := forEachMember(r.Context(), all, func(ctx context.Context, i int) (err error) {
		if all[i].Name == self {
			docs[i] = forgetHere(n, doc.Name)
		} else {
			docs[i], err = postForget(ctx, c.pages.cfg.Keys, n.TLS(), c.shown.scheme()+all[i].HTTPAddr+ownForgetPath, doc.Name)
		}
		return err
	})
	for _, own := range docs {
		doc.By += own.By
	}
	doc.NotTold = failures(all, errs)
	writeJSON(w, doc)
}

func (s *shownNode) serveOwnForget(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, forgetHere(s.node, r.URL.Query().Get("name")))
}

func forgetHere(n Node, name string) Forgotten {
	if n.ForgetLost(name) {
		return Forgotten{Name: name, By: 1}
	}
	return Forgotten{Name: name}
}
