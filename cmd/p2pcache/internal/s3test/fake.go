package s3test

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/smithy-go/encoding/httpbinding"
)

// storedFields are the fields of a PUT that S3 returns with the object.
var storedFields = []string{"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires"}

// fake is the part of S3 that gets, puts and deletes the objects of Bucket.
type fake struct {
	objects sync.Map // from key to object
}

type object struct {
	data     []byte
	header   http.Header
	modified time.Time
}

func startFake(t testing.TB) *Server {
	server := httptest.NewServer(&fake{})
	t.Cleanup(server.Close)
	return &Server{Endpoint: server.URL, t: t}
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	bucket, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	switch code := verify(r); {
	case code != "":
		WriteError(w, http.StatusForbidden, code)
	case bucket != Bucket:
		WriteError(w, http.StatusNotFound, "NoSuchBucket")
	case key == "":
		_, _ = io.WriteString(w, "<ListBucketResult/>")
	case r.Method == http.MethodPut:
		f.put(w, r, key)
	case r.Method == http.MethodDelete:
		f.objects.Delete(key)
	default:
		f.get(w, r, key)
	}
}

func (f *fake) put(w http.ResponseWriter, r *http.Request, key string) {
	data, err := io.ReadAll(r.Body)
	if err != nil {
		WriteError(w, http.StatusBadRequest, "IncompleteBody")
		return
	}
	header := http.Header{"Etag": {fmt.Sprintf(`"%.16x"`, sha256.Sum256(data))}, "Content-Type": {"binary/octet-stream"}}
	for _, name := range storedFields {
		if values, ok := r.Header[name]; ok {
			header[name] = values
		}
	}
	f.objects.Store(key, object{data, header, time.Now()})
}

func (f *fake) get(w http.ResponseWriter, r *http.Request, key string) {
	stored, _ := f.objects.Load(key)
	o, ok := stored.(object)
	if !ok {
		WriteError(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	if len(o.data) == 0 && r.Header.Get("Range") != "" { // ServeContent would ignore the range
		WriteError(w, http.StatusRequestedRangeNotSatisfiable, "InvalidRange")
		return
	}
	maps.Copy(w.Header(), o.header)
	http.ServeContent(w, r, "", o.modified, bytes.NewReader(o.data))
}

// WriteError answers with an error in the format of S3. Like S3, it quotes the access key.
func WriteError(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `<?xml version="1.0" encoding="UTF-8"?><Error><Code>%s</Code><AWSAccessKeyId>%s</AWSAccessKeyId></Error>`, code, AccessKey)
}

var authorization = regexp.MustCompile(`^AWS4-HMAC-SHA256 Credential=([^/]+)/(\d{8}/[^/]+/s3/aws4_request), ?SignedHeaders=([^,]+), ?Signature=(\w+)$`)

// verify returns S3's error code for a request without a valid Signature Version 4, or "". It does
// not use the SDK's signer, so that it notices a wrong use of that.
func verify(r *http.Request) (code string) {
	match := authorization.FindStringSubmatch(r.Header.Get("Authorization"))
	if match == nil {
		return "AccessDenied"
	}
	accessKey, scope, names, signature := match[1], match[2], match[3], match[4]
	if accessKey != AccessKey {
		return "InvalidAccessKeyId"
	}
	lines := []string{r.Method, httpbinding.EscapePath(r.URL.Path, false), r.URL.RawQuery}
	header := r.Header.Clone()
	header.Set("Host", r.Host)
	for name := range strings.SplitSeq(names, ";") {
		lines = append(lines, name+":"+strings.Join(header.Values(name), ","))
	}
	lines = append(lines, "", names, header.Get("X-Amz-Content-Sha256"))
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", header.Get("X-Amz-Date"), scope, sha256.Sum256([]byte(strings.Join(lines, "\n"))))
	sum := []byte("AWS4" + SecretKey)
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(part))
		sum = mac.Sum(nil)
	}
	if fmt.Sprintf("%x", sum) != signature {
		return "SignatureDoesNotMatch"
	}
	return ""
}
