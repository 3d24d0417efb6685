package plainhttp

import (
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const (
	// retryAfter is how long clients are told to wait if a member is overloaded or closing, in
	// seconds.
	retryAfter = "1"
)

// reply writes the Handler's response.
func (s *Server) reply(w http.ResponseWriter, r *http.Request, req wire.Request, resp wire.Response) {
	if req.Peer && req.Op == wire.Get {
		wire.SetReadReply(w.Header(), &resp) // with any code
	}
	switch {
	case req.Op == wire.Order:
		replyOrdered(w, &resp)
	case resp.Code == wire.Unsupported && req.Op == wire.Set:
		w.Header().Set("Allow", "GET, HEAD, DELETE")
		writeError(w, r, http.StatusMethodNotAllowed, &resp)
	case resp.Code != wire.OK:
		s.refuse(w, r, &resp)
	case req.Op == wire.Get:
		s.replyValue(w, r, req, resp)
	case req.Op == wire.GetMany:
		replyMany(w, req, resp)
	case req.Op == wire.Update:
		s.replyUpdate(w, req, resp)
	default:
		if req.Peer {
			wire.SetVersion(w.Header(), wire.HeaderVersion, resp.Version)
		}
		w.WriteHeader(http.StatusNoContent)
	}
}

func (s *Server) refuse(w http.ResponseWriter, r *http.Request, resp *wire.Response) {
	giveReplyTime(w)
	if wire.FirstValue(r.Header, wire.HeaderPeer) != "" {
		wire.SetVersion(w.Header(), wire.HeaderVersion, resp.Version)
	}
	writeError(w, r, resp.Code.Status(), resp)
}

func (s *Server) refuseMethod(w http.ResponseWriter, r *http.Request, t wire.Target) {
	if !t.HasKey && (r.Method == http.MethodGet || r.Method == http.MethodHead) {
		s.refuse(w, r, wire.Refusal(wire.BadRequest, wire.ErrNoKey))
		return
	}
	allow := "GET, HEAD, PUT, DELETE"
	if !t.HasKey {
		allow = "POST, DELETE"
	}
	w.Header().Set("Allow", allow)
	err := fmt.Errorf("method %s is not allowed for this path; use %s", r.Method, allow)
	writeError(w, r, http.StatusMethodNotAllowed, wire.Refusal(wire.BadRequest, err))
}

// writeError writes an error. Programs read its code in a header field, and people its text in the
// body.
func writeError(w http.ResponseWriter, r *http.Request, status int, resp *wire.Response) {
	text := clip.Text(resp.Text, wire.MaxErrorText) + "\n"
	h := w.Header()
	h.Set(wire.HeaderError, resp.Code.String())
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("Content-Length", strconv.Itoa(len(text)))
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	switch status {
	case http.StatusServiceUnavailable:
		h.Set("Retry-After", retryAfter)
	case http.StatusUnauthorized:
		h.Set("WWW-Authenticate", auth.Challenge)
	case http.StatusUpgradeRequired:
		h.Set("Upgrade", wire.UpgradeName)
		h.Set("Connection", "Upgrade")
	}
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		io.WriteString(w, text)
	}
}

func (s *Server) replyValue(w http.ResponseWriter, r *http.Request, req wire.Request, resp wire.Response) {
	body, contentType := resp.Value, wire.TypeRaw
	if req.Groupcache || acceptsProtobuf(r.Header["Accept"]) {
		body, contentType = wire.MarshalGet(resp, time.Now()), wire.TypeProtobuf
	}
	length := len(body)
	if resp.Whole != nil && !req.Peer {
		length = int(resp.Whole.Bytes)
	}
	whole := !conditional(r)
	if !whole {
		length = -1
	}
	var f fields
	s.describeValue(&f, req, resp, contentType, length)
	f.addTo(w.Header())
	switch {
	case !whole:
		replyCondition(w, r, content(r, &req, &resp, body))
	case r.Method != http.MethodHead:
		w.Write(body) // if this fails, the client is gone
	}
}

// replyUpdate sends the value as it is after an Update, with its version.
func (s *Server) replyUpdate(w http.ResponseWriter, req wire.Request, resp wire.Response) {
	var f fields
	s.describeValue(&f, req, resp, wire.TypeRaw, len(resp.Value))
	f.addTo(w.Header())
	w.Write(resp.Value) // if this fails, the client is gone
}

// replyOrdered sends the reply to an Order as a message Reply, because a reply with an error may
// have a value too.
func replyOrdered(w http.ResponseWriter, resp *wire.Response) {
	body := wire.AppendReply(nil, resp)
	w.Header().Set("Content-Type", wire.TypeOrder)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.Write(body) // if this fails, the client is gone
}

// describeValue sets the header fields of a reply with a value. If length is negative, there is no
// Content-Length.
func (s *Server) describeValue(f *fields, req wire.Request, resp wire.Response, contentType string, length int) {
	f.set("Content-Type", contentType)
	if resp.TTL > 0 {
		f.setNumber(wire.HeaderTTL, uint64(wire.CeilMillis(resp.TTL)))
	}
	if resp.Flags > 0 {
		f.setNumber(wire.HeaderFlags, uint64(resp.Flags))
	}
	if resp.Touched > 0 && req.Peer {
		f.setNumber(wire.HeaderTouched, uint64(resp.Touched))
	}
	switch {
	case !req.Peer && req.Op != wire.Update:
		s.describe(f, resp)
	case resp.Version > 0:
		f.setNumber(wire.HeaderVersion, resp.Version)
	}
	// The reply to some updates has no value.
	if contentType == wire.TypeRaw && resp.Version > 0 && (req.Op != wire.Update || len(resp.Value) > 0) {
		f.begin("Etag")
		f.text = appendETag(f.text, s.Whole(&req, &resp))
	}
	if length >= 0 {
		f.setNumber("Content-Length", uint64(length))
	}
}

// appendETag appends the ETag of a value. It does not depend on the version, which changes each
// time that the origin confirms the value.
func appendETag(b []byte, value wire.Whole) []byte {
	b = strconv.AppendUint(append(b, '"'), value.Digest, 16)
	b = strconv.AppendInt(append(b, '-'), value.Bytes, 10)
	return append(b, '"')
}

func replyMany(w http.ResponseWriter, req wire.Request, resp wire.Response) {
	body, length, _ := wire.PartsOfReplies(wire.OmitExcess(resp.Items), req.Peer)
	w.Header().Set("Content-Type", wire.TypeProtobuf)
	w.Header().Set("Content-Length", strconv.Itoa(length))
	if signed, ok := w.(*auth.SignedWriter); ok {
		signed.Send(body...)
	}
	for _, part := range body {
		if _, err := w.Write(part); err != nil {
			return // the client is gone
		}
	}
}

// describe tells a client how long it may keep the value and, as in RFC 9211, where the value came
// from.
func (s *Server) describe(f *fields, resp wire.Response) {
	f.set("X-Content-Type-Options", "nosniff")
	f.set("Vary", "Accept")
	seconds := int64(resp.TTL / time.Second)
	if resp.NoStore {
		f.set("Cache-Control", "no-store")
	} else if resp.TTL > 0 {
		f.begin("Cache-Control")
		f.text = strconv.AppendInt(append(f.text, "max-age="...), seconds, 10)
	}
	f.set("Cache-Status", s.quotedMember)
	if resp.Hit {
		f.text = append(f.text, "; hit"...)
	} else {
		f.text = append(f.text, "; fwd=miss"...)
	}
	if resp.Source != "" {
		f.text = appendQuoted(append(f.text, "; detail="...), resp.Source)
	}
	if resp.TTL > 0 {
		f.text = strconv.AppendInt(append(f.text, "; ttl="...), seconds, 10)
	}
}

// isGroupcache reports whether golang/groupcache has sent r. It sends no Accept.
func (s *Server) isGroupcache(r *http.Request) bool {
	return s.Groupcached && len(r.Header["Accept"]) == 0 && wire.FirstValue(r.Header, wire.HeaderPeer) == ""
}

// usualFields is enough for the fields of most replies, in bytes.
const usualFields = 320

// fields are the header fields of a reply, as they are sent. Each begins with the end of the line
// before it. A whole set costs only three allocations, and none for a hit on the fast path.
type fields struct{ text []byte }

// begin starts a field. Whatever is appended to text until the next begin is its value. name must
// be in canonical form, and must not be set twice.
func (f *fields) begin(name string) {
	if f.text == nil {
		f.text = make([]byte, 0, usualFields)
	}
	f.text = append(append(append(f.text, lineEnd...), name...), ": "...)
}

func (f *fields) set(name, value string) {
	f.begin(name)
	f.text = append(f.text, value...)
}

func (f *fields) setNumber(name string, n uint64) {
	f.begin(name)
	f.text = strconv.AppendUint(f.text, n, 10)
}

// addTo adds the fields to h.
func (f *fields) addTo(h http.Header) {
	lines := strings.Split(string(f.text), lineEnd)[1:]
	for i, line := range lines {
		name, value, _ := strings.Cut(line, ": ")
		lines[i] = value
		h[name] = lines[i : i+1 : i+1]
	}
}

// appendQuoted appends s as a string of RFC 8941. Bytes other than printable ASCII become question
// marks.
func appendQuoted(b []byte, s string) []byte {
	b = append(b, '"')
	for i := range len(s) {
		switch c := s[i]; {
		case c < ' ' || c > '~':
			b = append(b, '?')
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}

// acceptsProtobuf reports whether an Accept header names protobuf. A wildcard does not count,
// because raw bytes are the default.
func acceptsProtobuf(accept []string) bool {
	for _, line := range accept {
		for part := range strings.SplitSeq(line, ",") {
			name, params, err := mime.ParseMediaType(part)
			if err == nil && name == wire.TypeProtobuf && !zero(params["q"]) {
				return true
			}
		}
	}
	return false
}

// zero reports whether q is a quality of zero, such as "0" or "0.000". An empty q is not one.
func zero(q string) bool { return q != "" && strings.Trim(q, "0.") == "" }
