package access

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"slices"
	"strconv"
)

// headerProof is the header with the signature of a reply. With it, a server at a node's address
// cannot answer in place of the node.
const headerProof = "P2pcache-Proof"

var errUnproven = errors.New("the response is not signed with the cluster secret: the server has no secret " +
	"or is not a member of this cluster")

// replyMAC covers the signature of the request, and the status and body of the reply.
func replyMAC(key []byte, r *http.Request, status int, body []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte("reply\n" + r.Header.Get("Authorization") + "\n" + strconv.Itoa(status) + "\n"))
	sum := sha256.Sum256(body)
	h.Write(sum[:])
	return h.Sum(nil)
}

// Answer serves a page. It signs the reply if the request is signed. Call Allow first.
func (k *Keys) Answer(w http.ResponseWriter, r *http.Request, page http.HandlerFunc) {
	if _, signed := signature(r); k == nil || !signed {
		page(w, r)
		return
	}
	whole := &bufferedReply{ResponseWriter: w, status: http.StatusOK}
	page(whole, r)
	body := whole.body.Bytes()
	for _, key := range k.all() {
		if k.signedWith(key, r) {
			w.Header().Set(headerProof, hex.EncodeToString(replyMAC(key, r, whole.status, body)))
		}
	}
	w.WriteHeader(whole.status)
	_, _ = w.Write(body) // writing fails only if the client is gone
}

// bufferedReply collects a reply so that it can be signed as a whole.
type bufferedReply struct {
	http.ResponseWriter
	status int
	body   bytes.Buffer
}

// WriteHeader implements http.ResponseWriter.
func (w *bufferedReply) WriteHeader(status int) { w.status = status }

// Write implements http.ResponseWriter.
func (w *bufferedReply) Write(b []byte) (int, error) { return w.body.Write(b) }

// isProven reports whether a server with one of the keys signed the reply.
func (k *Keys) isProven(reply *http.Response, body []byte) bool {
	got, err := hex.DecodeString(reply.Header.Get(headerProof))
	return err == nil && slices.ContainsFunc(k.all(), func(key []byte) bool {
		return hmac.Equal(got, replyMAC(key, reply.Request, reply.StatusCode, body))
	})
}
