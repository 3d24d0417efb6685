package origin

import (
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// emptyBodyHash is the SHA-256 of no bytes.
const emptyBodyHash = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// missingKeyCodes are the error codes that a missing key can cause. S3 answers AccessDenied if the
// caller may not list the bucket. A proxy may answer without a code.
var missingKeyCodes = []string{"NoSuchKey", "NotFound", "AccessDenied", ""}

// s3Error is an error of s3Transport that is not caused by the connection to S3. The request is
// repeated only if it wraps a busyError.
type s3Error struct{ error }

func (e s3Error) Unwrap() error { return e.error }

// s3Transport signs requests without a body, and interprets S3's errors. If it returns a reply with
// a status of isNotFound, the key is missing, and not the bucket or the right credentials. The
// Status of a failed reply has S3's error code. It never returns a redirect, because following one
// would sign a request for something outside the prefix.
type s3Transport struct {
	next        http.RoundTripper
	region      string
	isNotFound  func(status int) bool
	signer      *v4.Signer
	credentials s3Credentials
	throttle    throttle
}

func newS3Transport(s service) *s3Transport {
	return &s3Transport{
		next: s.connections, region: s.cfg.Region, isNotFound: s.isNotFound, credentials: s3Credentials{region: s.cfg.Region},
		// Unlike other services of AWS, S3 signs the path as it is sent.
		signer: v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }),
	}
}

func (t *s3Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	if wait := t.throttle.wait(); wait > 0 && !sleep(ctx, wait) {
		return nil, s3Error{fmt.Errorf("origin asked to slow down: %w", ctx.Err())}
	}
	credentials, err := t.credentials.retrieve(untraced{ctx})
	if err != nil {
		return nil, s3Error{fmt.Errorf("no credentials for S3: %w", err)}
	}
	if r, err = t.signed(r, credentials); err != nil {
		return nil, s3Error{fmt.Errorf("signing the request: %w", err)}
	}
	sent := time.Now()
	reply, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	t.throttle.note(reply.StatusCode, sent)
	if reply.StatusCode < http.StatusMultipleChoices || reply.StatusCode == http.StatusNotModified {
		return reply, nil
	}
	return t.failure(reply, credentials.HasKeys())
}

// signed returns a copy of r with a signature, or r itself if there are no credentials.
func (t *s3Transport) signed(r *http.Request, credentials aws.Credentials) (*http.Request, error) {
	if !credentials.HasKeys() {
		return r, nil
	}
	r = r.Clone(r.Context())
	r.Header.Del("Host") // r.Host has it, and the signer would sign both
	r.Header.Set("X-Amz-Content-Sha256", emptyBodyHash)
	return r, t.signer.SignHTTP(r.Context(), credentials, r, emptyBodyHash, "s3", t.region, time.Now())
}

// failure reads the body of a failed reply, and returns the result of RoundTrip.
func (t *s3Transport) failure(reply *http.Response, signed bool) (*http.Response, error) {
	body, err := io.ReadAll(io.LimitReader(reply.Body, maxDrained))
	_ = reply.Body.Close()
	if err != nil {
		return nil, err // without the code, a 404 may be that of the bucket
	}
	status := reply.StatusCode
	code, region := parseS3Error(body, reply.Header)
	reply.Body, reply.Status = http.NoBody, fmt.Sprintf("%d %s", status, cmp.Or(code, http.StatusText(status)))
	if status == http.StatusBadRequest || status == http.StatusForbidden {
		t.credentials.reset()
	}
	if status == http.StatusForbidden && !signed {
		reply.Status += " to a request without credentials"
	}
	answered := fmt.Errorf("origin answered %s", reply.Status)
	switch {
	case status == http.StatusInternalServerError: // S3 documents it as temporary
		return nil, s3Error{busyError{answered}}
	case status <= http.StatusBadRequest && region != "" && region != t.region:
		return nil, s3Error{fmt.Errorf("%w: the bucket is in the region %s, not %s: set the option region or AWS_REGION", answered, region, t.region)}
	case status < http.StatusBadRequest, t.isNotFound(status) && !slices.Contains(missingKeyCodes, code):
		return nil, s3Error{answered}
	}
	return reply, nil
}

// untraced is a context without values. The SDK's own requests must not be observed as the attempt
// of a load.
type untraced struct{ context.Context }

func (untraced) Value(any) any { return nil }

// parseS3Error returns the error code and the bucket's region, or "" for what a reply does not say.
// It ignores the rest of the body, which may quote the access key and the session token.
func parseS3Error(body []byte, h http.Header) (code, region string) {
	var document struct{ Code, Region string }
	_ = xml.Unmarshal(body, &document) // a proxy may answer with any text
	return s3Name.FindString(document.Code), s3Name.FindString(cmp.Or(h.Get("X-Amz-Bucket-Region"), document.Region))
}
