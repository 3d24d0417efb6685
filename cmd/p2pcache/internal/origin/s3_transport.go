package origin

import (
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsretry "github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// missingKeyCodes are the error codes that a missing key can cause. S3 answers AccessDenied if the
// caller may not list the bucket. A proxy may answer without a code.
var missingKeyCodes = []string{"NoSuchKey", "NotFound", "AccessDenied", ""}

// isTransientCode reports whether the SDK repeats a request after this error code, whatever the
// status. RequestTimeout, for one, comes with 400.
func isTransientCode(code string) bool {
	_, ok := awsretry.DefaultRetryableErrorCodes[code]
	return ok
}

// isThrottlingCode reports whether the SDK takes this error code for "slow down", whatever the
// status.
func isThrottlingCode(code string) bool {
	_, ok := awsretry.DefaultThrottleErrorCodes[code]
	return ok
}

// maxRenewals is how often a request is repeated with other credentials. The first ones that it
// gets may be from an earlier renewal, and have expired too.
const maxRenewals = 2

// s3Error is an error of s3Transport that is not caused by the connection to S3. The request is
// repeated only if it wraps a busyError.
type s3Error struct{ error }

func (e s3Error) Unwrap() error { return e.error }

// s3Transport turns a GET into a GetObject of the SDK's client, and interprets S3's errors. If it
// returns a reply with a status of isNotFound, the key is missing, and not the bucket or the right
// credentials. The Status of a failed reply has S3's error code. It never returns a redirect,
// because following one would sign a request for something outside the prefix.
type s3Transport struct {
	client      *s3.Client
	bucket      string
	root        string // the path of the bucket's URL, with a slash at its end
	region      string
	header      http.Header // the operator's fields
	next        http.RoundTripper
	isNotFound  func(status int) bool
	credentials *s3Credentials
	throttle    throttle
}

// s3Reply is a reply of S3. If it is an error, its body has been read.
type s3Reply struct {
	*http.Response
	code, region string // of the error and of the bucket; "" if the reply does not say
}

func (r s3Reply) failed() bool {
	return r.StatusCode >= http.StatusMultipleChoices && r.StatusCode != http.StatusNotModified
}

// meantStatus returns the status, or 429 if only the error code says "slow down".
func (r s3Reply) meantStatus() int {
	if isThrottlingCode(r.code) && !isThrottling(r.StatusCode) {
		return http.StatusTooManyRequests
	}
	return r.StatusCode
}

func (t *s3Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	if wait := t.throttle.wait(r.URL.Path); wait > 0 && !sleep(ctx, wait) {
		return nil, s3Error{fmt.Errorf("request delayed by S3 throttling: %w", ctx.Err())}
	}
	credentials, err := t.credentials.retrieve(ctx)
	if err != nil {
		return nil, s3Error{fmt.Errorf("no credentials for S3: %w", err)}
	}
	call := t.getObject(r, credentials)
	for range maxRenewals {
		code, isRefused := call.refusal()
		if !isRefused {
			break
		}
		fresh, err := t.credentials.renew(ctx, call.credentials, code)
		if err != nil {
			return nil, notRenewedError(code, err)
		}
		if sameKeys(fresh, call.credentials) {
			break
		}
		call = t.getObject(r, fresh)
	}
	switch {
	case call.err != nil:
		return nil, call.err
	case call.reply.Response == nil:
		return nil, s3Error{fmt.Errorf("failed to sign the S3 request: %w", call.sdkErr)}
	case call.reply.failed():
		return t.failure(call.reply, call.credentials)
	}
	return call.reply.Response, nil // for the SDK, a 304 is an error
}

// notRenewedError returns the error of a request whose credentials S3 has rejected with an error
// code, if their source has failed.
func notRenewedError(code string, cause error) error {
	rejected := fmt.Errorf("S3 rejected the AWS credentials with %s", cmp.Or(code, "no error code"))
	if slices.Contains(expiredCodes, code) {
		rejected = fmt.Errorf("%s: %w", code, errExpired)
	}
	return s3Error{fmt.Errorf("%w, and their renewal failed: %w", rejected, cause)}
}

// getObject signs and sends a request, and returns the call that has ended.
func (t *s3Transport) getObject(r *http.Request, credentials aws.Credentials) *s3Call {
	call := &s3Call{transport: t, request: r, credentials: credentials}
	object := &s3.GetObjectInput{Bucket: &t.bucket, Key: new(strings.TrimPrefix(r.URL.Path, t.root))}
	_, call.sdkErr = t.client.GetObject(untraced{r.Context()}, object, call.options)
	return call
}

// Do sends the SDK's own requests, which create the sessions of a directory bucket.
func (t *s3Transport) Do(r *http.Request) (*http.Response, error) {
	reply, err := t.send(r)
	if err != nil || !reply.failed() {
		return reply.Response, err
	}
	return reply.forSDK(true), nil
}

// send sends a signed request.
func (t *s3Transport) send(r *http.Request) (reply s3Reply, err error) {
	sent := time.Now()
	if reply.Response, err = t.next.RoundTrip(r); err != nil { //nolint:bodyclose // closed below, or by the caller
		return s3Reply{}, err
	}
	if reply.failed() {
		body, err := io.ReadAll(io.LimitReader(reply.Body, maxDrained))
		_ = reply.Body.Close()
		if err != nil {
			return s3Reply{}, err // without the code, a 404 may be that of the bucket
		}
		reply.Body = http.NoBody
		reply.code, reply.region = parseS3Error(body, reply.Header)
	}
	t.throttle.note(r.URL.Path, reply.meantStatus(), sent)
	return reply, nil
}

// failure returns the result of RoundTrip for a failed reply.
func (t *s3Transport) failure(reply s3Reply, used aws.Credentials) (*http.Response, error) {
	status, code, region := reply.StatusCode, reply.code, reply.region
	reply.Status = fmt.Sprintf("%d %s", status, cmp.Or(code, http.StatusText(status)))
	if status == http.StatusForbidden && !used.HasKeys() {
		reply.Status += " to a request without credentials"
	}
	answered := fmt.Errorf("HTTP status %s", reply.Status)
	switch {
	case slices.Contains(expiredCodes, code):
		return nil, s3Error{fmt.Errorf("%w: %w, and no new ones are available yet", answered, errExpired)}
	case isThrottling(reply.meantStatus()):
		reply.StatusCode = reply.meantStatus()
	case isTransientCode(code), status == http.StatusInternalServerError: // S3 documents 500 as temporary
		return nil, s3Error{busyError{answered}}
	case code == "RequestTimeTooSkewed": // the SDK has corrected the time in vain; the key is not refused
		return nil, s3Error{answered}
	case status <= http.StatusBadRequest && region != "" && region != t.region:
		return nil, s3Error{fmt.Errorf("%w: the bucket is in the region %s, not %s; set the origin's region option or AWS_REGION", answered, region, t.region)}
	case status < http.StatusBadRequest, t.isNotFound(status) && !slices.Contains(missingKeyCodes, code):
		return nil, s3Error{answered}
	}
	return reply.Response, nil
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
