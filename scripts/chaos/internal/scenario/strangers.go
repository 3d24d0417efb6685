//go:build linux

package scenario

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/stranger"
)

const (
	secret      = "the cluster's secret, long enough"
	otherSecret = "another secret, as long as the other"
	token       = "the token of outside clients"

	// heldGossip and heldHTTP are more connections than a node accepts with the file descriptors of
	// this scenario.
	heldGossip = 400
	heldHTTP   = 1000
	// joinTimeout is the time within which a member must join meanwhile.
	joinTimeout = 30 * time.Second
	// joinFailed is in the line that a node logs if no member replies.
	joinFailed = "cannot join any seed"

	packetsPerSecond = 2000
	refusedPause     = 5 * time.Millisecond
	maxLogLines      = 50 // a second

	// signers is more than the number of sessions whose counters a node remembers.
	signers       = 70000
	signersAtOnce = 32
)

func strangers(r *Run) error {
	forger, other := r.cluster.Add(), r.cluster.Add()
	if err := r.writeFile("other.txt", otherSecret); err != nil {
		return err
	}
	forger.Flags, other.Flags = []string{"--secret-file", r.path("other.txt")}, []string{"--cluster", "another"}
	r.fault("start %s with another secret, and %s with another cluster name", forger.Name, other.Name)
	if err := r.start(forger, other); err != nil {
		return err
	}
	forger.Exclude()
	other.Exclude()
	r.checkForgedRequests(r.randomNode())
	r.runLoad()
	victim := r.randomNode()
	for _, step := range []func(*cluster.Node) error{r.impersonate, r.joinWithoutFreeConns, r.floodLog, r.checkManySigners} {
		if err := step(victim); err != nil {
			return err
		}
	}
	extra := 0
	for _, s := range r.timeline.Samples(r.faultAt) {
		extra = max(extra, s.Members-r.Nodes)
	}
	r.none("unexpected members", extra)
	return r.agree(15 * time.Second)
}

// strangerTarget returns a node as the target of strangers. They come from another address than
// clients and members.
func (r *Run) strangerTarget(n *cluster.Node) stranger.Target {
	return stranger.Target{HTTP: n.HTTPAddr(), Gossip: n.GossipAddr(), Label: r.label(), Group: group, From: r.net.Driver()}
}

// checkForgedRequests sends requests that the node must refuse. Some valid ones are among them, so
// that a node which refuses everything fails, too.
func (r *Run) checkForgedRequests(n *cluster.Node) {
	path := "/_gocache/" + group + "/" + oracle.Key(r.coldKey(0))
	signed, forged := signedRemoval("chaos", path, secret), signedRemoval("stranger", path, otherSecret)
	proxied := http.Header{"X-Forwarded-For": {"192.0.2.1"}}
	wrong := 0
	for _, request := range []struct {
		what, method string
		header       http.Header
		want         int
	}{
		{"an unsigned invalidation", http.MethodDelete, http.Header{"Gocache-Hop": {"1"}}, http.StatusUnauthorized},
		{"an invalidation signed with another secret", http.MethodDelete, forged, http.StatusUnauthorized},
		{"a signed invalidation", http.MethodDelete, signed, http.StatusNoContent},
		{"a replayed invalidation", http.MethodDelete, signed, http.StatusUnauthorized},
		{"a Get with the token", http.MethodGet, http.Header{"Authorization": {"Bearer " + token}}, http.StatusOK},
		{"a local Get without the token", http.MethodGet, http.Header{}, http.StatusUnauthorized},
		{"a Get with a wrong token", http.MethodGet, http.Header{"Authorization": {"Bearer wrong"}}, http.StatusUnauthorized},
		{"a Get through a proxy", http.MethodGet, proxied, http.StatusUnauthorized},
		{"a Get through a proxy that sends Forwarded", http.MethodGet, http.Header{"Forwarded": {"for=192.0.2.1"}}, http.StatusUnauthorized},
		{"a Get through a proxy with the token", http.MethodGet,
			http.Header{"X-Forwarded-For": proxied["X-Forwarded-For"], "Authorization": {"Bearer " + token}}, http.StatusOK},
	} {
		status, _, _ := r.request(request.method, n.URL(path), request.header, nil)
		wrong += r.wrongStatus(status, request.want, request.what)
	}
	r.none("wrong authentication results", wrong)
}

// signedRemoval returns the header of a client's first request in a session, which removes a key.
// The signature is described in transport/internal/auth/doc.go.
func signedRemoval(session, path, secret string) http.Header {
	key, err := hkdf.Key(sha256.New, []byte(secret), nil, "p2pcache http 1", sha256.Size)
	if err != nil {
		panic(err) // only if the key is too long
	}
	head := fmt.Sprintf("%d %s 1", time.Now().UnixMilli(), session)
	mac := hmac.New(sha256.New, key)
	for _, part := range []string{head, http.MethodDelete, path, "", "", "", ""} {
		io.WriteString(mac, part+"\n")
	}
	body := sha256.Sum256(nil)
	mac.Write(body[:])
	return http.Header{"Gocache-Auth": {head + " " + hex.EncodeToString(mac.Sum(nil))}}
}

// impersonate kills a node, and starts another server at its address. The other nodes must neither
// return its replies to clients, nor count its confirmations.
func (r *Run) impersonate(victim *cluster.Node) error {
	r.fault("kill -9 %s, and start another server at its address", victim.Name)
	victim.Kill()
	impostor, err := stranger.Impersonate(victim.HTTPAddr())
	if err != nil {
		return err
	}
	defer impostor.Close()
	nodes := r.cluster.Up()
	written := func(i int) (url string, value []byte) {
		return nodes[i%len(nodes)].GroupURL(noOriginGroup) + fmt.Sprintf("written%d", i), fmt.Appendf(nil, "value %d", i)
	}
	returned, confirmed := 0, []int(nil)
	began := time.Now()
	for i := 0; r.ctx.Err() == nil; i++ {
		took := time.Since(began)
		if took > joinTimeout || took > r.Duration && len(confirmed) > 0 { // at least one could be lost
			break
		}
		_, text, err := r.request(http.MethodGet, nodes[i%len(nodes)].GroupURL(group)+oracle.Key(r.coldKey(i)), nil, nil)
		if err == nil && bytes.Contains(text, []byte(stranger.ImpostorText)) {
			returned++
		}
		if url, value := written(i); r.put(url, value) == nil {
			confirmed = append(confirmed, i)
		}
		r.sleep(2 * time.Millisecond)
	}
	if impostor.Requests() == 0 {
		return errors.New("no member has asked the other server, so nothing was checked")
	}
	if err := r.agree(10 * time.Second); err != nil {
		return err
	}
	lost := 0
	for _, i := range confirmed {
		url, value := written(i)
		if _, text, err := r.request(http.MethodGet, url, nil, nil); err != nil || !bytes.Equal(text, value) {
			lost++
		}
	}
	r.none("values served from an impostor", returned)
	r.none(fmt.Sprintf("writes lost of %d that were acknowledged", len(confirmed)), lost)
	return nil
}

// joinWithoutFreeConns lets strangers hold all connections of all nodes. A dead member must be able
// to join meanwhile.
func (r *Run) joinWithoutFreeConns(dead *cluster.Node) error {
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	nodes := r.cluster.Up()
	for _, conns := range []*stranger.Traffic{stranger.GossipConns(heldGossip), stranger.HTTPConns(heldHTTP)} {
		for _, n := range nodes {
			running.Go(func() { conns.Run(ctx, r.strangerTarget(n), nil) })
		}
		for end := time.Now().Add(joinTimeout); conns.Opened() < len(nodes)*conns.Conns; r.sleep(10 * time.Millisecond) {
			if time.Now().After(end) || r.ctx.Err() != nil {
				return fmt.Errorf("unauthenticated clients opened only %d %s", conns.Opened(), conns.Name)
			}
		}
	}
	r.fault("unauthenticated clients hold %d gossip and %d HTTP connections of each member; start %s", heldGossip, heldHTTP, dead.Name)
	began, failed := time.Now(), dead.Logged(joinFailed)
	joining, end := context.WithTimeout(ctx, joinTimeout)
	defer end()
	err := dead.Start(joining)
	if err == nil {
		err = r.cluster.Agree(joining)
	}
	if err != nil {
		r.timeline.Complain("%s does not join: %v", dead.Name, err)
	}
	r.never("a valid member could not join", err != nil)
	r.none("unanswered joins", dead.Logged(joinFailed)-failed)
	r.note("time to join (s)", time.Since(began).Seconds())
	r.runLoad()
	return nil
}

// floodLog sends packets and requests that the node refuses. It may log only some of them.
func (r *Run) floodLog(n *cluster.Node) error {
	r.fault("unauthenticated clients send %s %d packets per second", n.Name, packetsPerSecond)
	before, began := n.Logged(), time.Now()
	ctx, cancel := context.WithTimeout(r.ctx, r.Duration)
	defer cancel()
	var requests sync.WaitGroup
	requests.Go(func() {
		for ; ctx.Err() == nil; r.sleep(refusedPause) {
			_, _, _ = r.request(http.MethodDelete, n.GroupURL(group)+oracle.Key(r.coldKey(0)), http.Header{"Gocache-Hop": {"1"}}, nil)
		}
	})
	sent, err := stranger.SendPackets(ctx, r.strangerTarget(n), packetsPerSecond)
	requests.Wait()
	r.note("unauthenticated packets", float64(sent))
	r.atMost("log lines per second", float64(n.Logged()-before)/time.Since(began).Seconds(), maxLogLines)
	return err
}

// checkManySigners writes once in each of many sessions, as short-lived programs do that know the
// secret. The node must serve all of them, and still refuse a replay of the first write.
func (r *Run) checkManySigners(n *cluster.Node) error {
	r.fault("%d clients with the secret write to %s", signers, n.Name)
	path := "/_gocache/" + group + "/" + oracle.Key(r.coldKey(0))
	write := func(header http.Header) bool {
		status, _, err := r.request(http.MethodDelete, n.URL(path), header, nil)
		return err == nil && status == http.StatusNoContent
	}
	first := signedRemoval("first", path, secret)
	refused := atomic.Int64{}
	if !write(first) {
		refused.Add(1)
	}
	err := r.parallel(signersAtOnce, signers, func(i int) error {
		if !write(signedRemoval(fmt.Sprintf("signer%d", i), path, secret)) {
			refused.Add(1)
		}
		return nil
	})
	r.none("signed writes rejected", int(refused.Load()))
	r.never("a replayed write was accepted", write(first))
	return errors.Join(err, r.ctx.Err())
}
