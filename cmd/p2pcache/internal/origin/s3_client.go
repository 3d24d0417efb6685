package origin

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	awsretry "github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// The AWS SDK gives a bucket's host, the sessions of directory buckets, credentials, the signature,
// and the correction of a wrong clock. These parts are not left to it:
//
//   - Retries: the options retries, retry-budget and timeout would not hold. The SDK repeats only
//     the creation of a session, and once a request whose time S3 has refused.
//   - Connections: the option proxy would not hold, and old or silent connections would stay.
//     AWS_CA_BUNDLE would replace the system's certificates, and not add to them.
//   - The path and the query: each request would get ?x-id=GetObject. Some buckets of other stores
//     would be in the path although path-style is false.
//   - The signed fields: Range and conditions would be signed, and proxies may change them.
//   - The reply: a malformed field, or a checksum that a store sends with a range, could fail a
//     load. Errors would quote the store's text, which may have secrets.
//
// The SDK sees the Date of a reply only after S3 has refused a signature, so a proxy with a wrong
// clock does no harm. It does not correct the time within the session of a directory bucket.

// sessionTimeout limits the creation of a session for a directory bucket, with the SDK's retries.
const sessionTimeout = 10 * time.Second

// skewRetryer repeats a request once if S3 has refused its time. All other retries are those of the
// service, which have a budget. The SDK marks only that error as a RetryableError.
var skewRetryer = awsretry.NewStandard(func(o *awsretry.StandardOptions) {
	o.MaxAttempts, o.RateLimiter = 2, ratelimit.None
	o.Retryables = []awsretry.IsErrorRetryable{awsretry.RetryableError{}}
	o.Backoff = awsretry.BackoffDelayerFunc(func(int, error) (time.Duration, error) { return 0, nil })
})

// newS3Client returns the SDK's client for the endpoint and the region in c. It has no credentials:
// each call brings them.
func newS3Client(c Config, settings aws.Config, sessions s3.HTTPClient) *s3.Client {
	return s3.NewFromConfig(settings, func(o *s3.Options) {
		o.Region, o.BaseEndpoint, o.UsePathStyle = c.Region, nil, c.usesPathStyle()
		o.HTTPClient, o.Logger = sessions, logging.Nop{}
		o.APIOptions = append(o.APIOptions, detachSessions)
		// A checksum covers a whole object, and other stores also send it with a range.
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		if c.Endpoint != "" {
			o.BaseEndpoint, o.EndpointOptions = &c.Endpoint, s3.EndpointResolverOptions{}
		}
		if c.Endpoint != "" && !smithyhttp.ValidHostLabel(c.Region) { // other stores allow such names
			o.Region = defaultRegion
			s3.WithSigV4SigningRegion(c.Region)(o)
		}
	})
}

// detachSessions lets the creation of a session outlast the load that has begun it. The SDK renews
// a session in the background, and that load may end first.
func detachSessions(stack *middleware.Stack) error {
	if stack.ID() != "CreateSession" {
		return nil
	}
	detach := func(ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler) (
		middleware.InitializeOutput, middleware.Metadata, error,
	) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), sessionTimeout)
		defer cancel()
		return next.HandleInitialize(ctx, in)
	}
	return stack.Initialize.Add(middleware.InitializeMiddlewareFunc("Detach", detach), middleware.Before)
}

// s3Call is one GetObject. The SDK chooses how to sign it, and corrects its time. The URL, the
// fields and the reply pass it by, so they are the same as with any other HTTP service.
type s3Call struct {
	transport   *s3Transport
	request     *http.Request
	credentials aws.Credentials

	skewed bool    // S3 may have refused the time of a request
	reply  s3Reply // to the last request; without a Response if there was none
	err    error   // of the connection
	sdkErr error   // of GetObject
}

// refusal reports whether S3 may have refused the credentials of the call, and with which error
// code. For a directory bucket, it does so when the SDK creates a session.
func (c *s3Call) refusal() (code string, ok bool) {
	if c.reply.Response != nil {
		status := c.reply.StatusCode
		return c.reply.code, status == http.StatusBadRequest || status == http.StatusUnauthorized || status == http.StatusForbidden
	}
	for _, code := range invalidCredentialsCodes { // the SDK keeps only the text of that error
		if c.sdkErr != nil && strings.Contains(c.sdkErr.Error(), "api error "+code+":") {
			return code, true
		}
	}
	return "", false
}

// options makes the SDK's client use the call.
func (c *s3Call) options(o *s3.Options) {
	o.Retryer, o.Credentials = skewRetryer, credentials.StaticCredentialsProvider{Value: c.credentials}
	if !c.credentials.HasKeys() {
		o.Credentials, o.ExpressCredentials = nil, nil
	}
	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		return stack.Finalize.Insert(middleware.FinalizeMiddlewareFunc("Prepare", c.prepare), "Signing", middleware.Before)
	}, func(stack *middleware.Stack) error {
		return stack.Deserialize.Add(middleware.DeserializeMiddlewareFunc("Send", c.send), middleware.After)
	})
}

// prepare decides what is signed: the URL, the SDK's X-Amz fields, and the operator's fields.
// Proxies may change the others. Those of Google and Cloudflare always change Accept-Encoding.
func (c *s3Call) prepare(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (
	middleware.FinalizeOutput, middleware.Metadata, error,
) {
	r, _ := in.Request.(*smithyhttp.Request)
	header := c.transport.header.Clone()
	header.Del("Accept-Encoding")
	header.Del("Host") // r.Host has it, and the signer would sign both
	for name, values := range r.Header {
		if strings.HasPrefix(name, "X-Amz-") {
			header[name] = values
		}
	}
	r.URL, r.Host, r.Header = new(*c.request.URL), c.request.Host, header
	return next.HandleFinalize(ctx, in)
}

// send adds the fields that are not signed, sends the request, and keeps the reply.
func (c *s3Call) send(_ context.Context, in middleware.DeserializeInput, _ middleware.DeserializeHandler) (
	out middleware.DeserializeOutput, _ middleware.Metadata, _ error,
) {
	signed, _ := in.Request.(*smithyhttp.Request)
	r := c.request.Clone(c.request.Context())
	r.URL, r.Host = signed.URL, signed.Host
	maps.Copy(r.Header, signed.Header)
	if c.reply, c.err = c.transport.send(r); c.err != nil {
		return out, middleware.Metadata{}, c.err
	}
	// A proxy with a wrong clock must not spoil signatures that S3 accepts.
	c.skewed = c.skewed || c.reply.code == "RequestTimeTooSkewed" || c.reply.code == "SignatureDoesNotMatch"
	out.RawResponse = &smithyhttp.Response{Response: c.reply.forSDK(c.skewed)} //nolint:bodyclose // it is in memory
	return out, middleware.Metadata{}, nil
}

// forSDK returns what the SDK may see of a reply: the status, the error code, and perhaps the time.
// It would refuse an object with a malformed field, and quote the text of an error.
func (r s3Reply) forSDK(withTime bool) *http.Response {
	shown := &http.Response{StatusCode: r.StatusCode, Header: http.Header{}, Body: http.NoBody}
	if withTime {
		shown.Header.Set("Date", r.Header.Get("Date"))
	}
	if r.code != "" {
		shown.Body = io.NopCloser(strings.NewReader(fmt.Sprintf("<Error><Code>%s</Code></Error>", r.code)))
	}
	return shown
}
