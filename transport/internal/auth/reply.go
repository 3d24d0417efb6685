package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Any server may answer at a member's address, such as one that was started there after the member
// died. The reply to a signed request in plain HTTP is therefore signed too, with the same key. A
// client with a key accepts no other reply.

// ErrUnproven means that the server at a member's address does not know the key.
var ErrUnproven = errors.New("transport: the server failed to authenticate with the cluster secret")

// signedPrefix is the prefix of the header fields that a reply's signature covers.
const signedPrefix = "Gocache-"

// replyMAC returns the MAC of a reply. It covers the request's signature, the status, the
// protocol's own fields, and the body's digest. Each part ends with a line feed, which no part can
// contain.
func replyMAC(key []byte, auth string, status int, h http.Header, sum Digest) []byte {
	m := hmac.New(sha256.New, key)
	io.WriteString(m, "gocache reply\n"+auth+"\n"+strconv.Itoa(status)+"\n")
	var lines []string
	for name, values := range h {
		if strings.HasPrefix(name, signedPrefix) && name != wire.HeaderProof {
			lines = append(lines, name+": "+strings.Join(values, ", ")+"\n")
		}
	}
	slices.Sort(lines)
	for _, line := range lines {
		io.WriteString(m, line)
	}
	m.Write(sum[:])
	return m.Sum(nil)
}

// signingKey returns the key that signed a request, or nil. It finds the key only if the header
// declares the digest of the body, or if there is no body.
func (v *Verifier) signingKey(r *http.Request) []byte {
	sig, err := parseSignature(wire.FirstValue(r.Header, wire.HeaderAuth))
	if err != nil {
		return nil
	}
	sum, told := ContentDigest(r.Header)
	if !told {
		sum = sha256.Sum256(nil)
	}
	return v.matchingKey(sig, r, sum)
}

// SignedWriter returns a writer that signs the reply to r, if r is signed. The caller must call
// done when the reply is complete.
func (v *Verifier) SignedWriter(w http.ResponseWriter, r *http.Request) (writer http.ResponseWriter, done func()) {
	if wire.FirstValue(r.Header, wire.HeaderAuth) == "" {
		return w, func() {}
	}
	key := v.signingKey(r)
	if key == nil {
		return w, func() {}
	}
	s := &SignedWriter{ResponseWriter: w, auth: wire.FirstValue(r.Header, wire.HeaderAuth), key: key}
	return s, s.end
}

// SignedWriter signs a reply. The signature is in the header and covers the body, so the first
// Write must bring the whole body, unless send was called before.
type SignedWriter struct {
	http.ResponseWriter
	key    []byte
	auth   string // the request's signature
	status int    // 0 until it is known
	sent   bool   // the header was sent
}

// Unwrap is for http.ResponseController.
func (w *SignedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *SignedWriter) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
}

// Write implements http.ResponseWriter.
func (w *SignedWriter) Write(b []byte) (int, error) {
	if !w.sent {
		w.Send(b)
	}
	return w.ResponseWriter.Write(b)
}

// ReadFrom implements io.ReaderFrom. http.ServeContent would otherwise write the body in pieces.
func (w *SignedWriter) ReadFrom(r io.Reader) (int64, error) {
	body, err := io.ReadAll(r)
	if err != nil {
		return 0, err
	}
	n, err := w.Write(body)
	return int64(n), err
}

// end sends the header if the reply has no body.
func (w *SignedWriter) end() {
	if !w.sent {
		w.Send()
	}
}

// Send signs the reply and sends its header. The parts of body are what the caller writes next.
func (w *SignedWriter) Send(body ...[]byte) {
	w.sent = true
	if w.status == 0 {
		w.status = http.StatusOK
	}
	sum := sha256.New()
	for _, part := range body {
		sum.Write(part)
	}
	h := w.Header()
	h.Set(wire.HeaderProof, hex.EncodeToString(replyMAC(w.key, w.auth, w.status, h, Digest(sum.Sum(nil)))))
	w.ResponseWriter.WriteHeader(w.status)
}

// signedReply computes the digest of a reply's body while it is read.
type signedReply struct {
	io.ReadCloser
	reply *http.Response
	sum   hash.Hash
}

// NewSignedReply replaces reply's body by one that computes its digest.
func NewSignedReply(reply *http.Response) *signedReply {
	s := &signedReply{ReadCloser: reply.Body, reply: reply, sum: sha256.New()}
	reply.Body = s
	return s
}

// Read implements io.Reader.
func (s *signedReply) Read(b []byte) (int, error) {
	n, err := s.ReadCloser.Read(b)
	s.sum.Write(b[:n])
	return n, err
}

// Proven reports whether the reply was signed with one of the keys. The body must have been read.
func (s *signedReply) Proven(k *Keys) bool {
	got, err := hex.DecodeString(wire.FirstValue(s.reply.Header, wire.HeaderProof))
	if err != nil {
		return false
	}
	auth, sum := wire.FirstValue(s.reply.Request.Header, wire.HeaderAuth), Digest(s.sum.Sum(nil))
	return slices.ContainsFunc(k.Accept, func(key []byte) bool {
		return hmac.Equal(got, replyMAC(key, auth, s.reply.StatusCode, s.reply.Header, sum))
	})
}
