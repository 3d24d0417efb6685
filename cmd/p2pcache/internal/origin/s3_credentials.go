package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/rs/zerolog"
	"golang.org/x/sync/singleflight"
)

// The SDK caches credentials, and decides when to renew them. It leaves two gaps:
//
//   - It asks a source at each call if that has failed from the start, or if its credentials last
//     for less than five minutes. So requests share the SDK's last answer for a while.
//   - It reads the AWS settings once, and keeps the output of a program even if S3 rejects it. So
//     after a failure or a rejection, the SDK starts over, as in a new process.

const (
	// The pause before the SDK starts over again doubles between these limits.
	minSourcePause = time.Second
	maxSourcePause = 10 * time.Second

	// maxAnswerAge is the longest time for which requests share an answer of the SDK.
	maxAnswerAge = time.Minute
)

var (
	// expiredCodes are the error codes which say that credentials have expired.
	expiredCodes = []string{"ExpiredToken", "TokenRefreshRequired"}

	// invalidCredentialsCodes are the error codes which say that credentials are expired or invalid.
	invalidCredentialsCodes = append([]string{"InvalidAccessKeyId", "InvalidSecurity", "InvalidToken"}, expiredCodes...)
)

// errExpired marks a request that has failed only because the credentials are not renewed yet. That
// says nothing about its key, so it is an outage and no refusal.
var errExpired = errors.New("the AWS credentials have expired")

var errNoAnswer = errors.New("the source of credentials has not answered yet")

// s3Credentials gets credentials from the usual sources of the AWS SDK. It chooses the source at
// the first request, so that a start does not depend on the network. It is safe for concurrent use.
type s3Credentials struct {
	region   string
	log      zerolog.Logger
	updating singleflight.Group
	last     atomic.Pointer[sdkAnswer]
}

// sdkAnswer is what the SDK has last said about credentials.
type sdkAnswer struct {
	source      aws.CredentialsProvider // nil if it must be chosen
	credentials aws.Credentials
	failure     error     // why there are no credentials, or no newer ones
	askAt       time.Time // when the SDK is asked again

	pause       time.Duration // the last one
	startOverAt time.Time     // the end of that pause
}

func newS3Credentials(region string, log zerolog.Logger) *s3Credentials {
	c := &s3Credentials{region: region, log: log}
	c.last.Store(&sdkAnswer{failure: errNoAnswer})
	return c
}

// retrieve returns the credentials for a request. They have no keys if the settings rule out all
// sources. A source that fails is an error: S3 would answer an unsigned request with 403, which may
// count as "not found".
func (c *s3Credentials) retrieve(ctx context.Context) (aws.Credentials, error) {
	last := c.last.Load()
	if time.Now().Before(last.askAt) {
		return last.credentials, last.err()
	}
	updated := c.update(last, c.ask)
	if last.err() == nil && !last.credentials.Expired() {
		return last.credentials, nil
	}
	select {
	case <-ctx.Done():
		return aws.Credentials{}, fmt.Errorf("%w: %w", ctx.Err(), cmp.Or(last.failure, errNoAnswer))
	case <-updated:
		last = c.last.Load()
		return last.credentials, last.err()
	}
}

// renew returns other credentials than those that S3 has rejected with an error code, or else the
// same ones. The error tells why the source has no others, if it has failed. A missing key can
// cause AccessDenied, and a proxy that rewrites a path can cause SignatureDoesNotMatch. So such
// codes do not make a service issue credentials.
func (c *s3Credentials) renew(ctx context.Context, used aws.Credentials, code string) (aws.Credentials, error) {
	if used.Source == awsconfig.CredentialsSourceName { // the environment never changes
		return used, nil
	}
	isFromFile := strings.HasPrefix(used.Source, "SharedConfigCredentials")
	if isFromFile || !used.HasKeys() {
		if keys := keysInFiles(ctx); keys.HasKeys() {
			source := credentials.StaticCredentialsProvider{Value: keys}
			c.last.Store(&sdkAnswer{source: source, credentials: keys, askAt: time.Now().Add(shareFor(keys))})
			return keys, nil
		}
	}
	isInvalid := slices.Contains(invalidCredentialsCodes, code) || used.Expired()
	mayBeWrong := !used.HasKeys() || (code == "SignatureDoesNotMatch" && !used.CanExpire)
	if !isInvalid && !mayBeWrong {
		return used, nil
	}
	for rejected := time.Now(); ; {
		last := c.last.Load()
		if last.credentials.HasKeys() && !sameKeys(last.credentials, used) {
			return last.credentials, nil
		}
		if rejected.Before(last.startOverAt) {
			return used, last.failure
		}
		select {
		case <-ctx.Done():
			return used, cmp.Or(last.failure, errNoAnswer)
		case <-c.update(last, c.startOver):
		}
	}
}

// update replaces the answer last with the result of next, or joins the update that is running.
// That outlasts its callers, so a source that is slower than a load still serves later ones.
func (c *s3Credentials) update(last *sdkAnswer, next func(sdkAnswer) sdkAnswer) <-chan singleflight.Result {
	return c.updating.DoChan("", func() (any, error) {
		if c.last.Load() == last {
			c.last.CompareAndSwap(last, new(next(*last)))
		}
		return nil, nil
	})
}

// ask returns the answer that follows a.
func (c *s3Credentials) ask(a sdkAnswer) sdkAnswer {
	source, fresh, err := c.askSDK(a.source)
	if err == nil {
		if !sameKeys(fresh, a.credentials) || a.source == nil {
			a.failure = nil
		}
		a.source, a.credentials, a.askAt = source, fresh, time.Now().Add(shareFor(fresh))
		return a
	}
	if a.credentials.Expired() {
		a.credentials = aws.Credentials{}
	}
	if a.credentials.HasKeys() {
		logFailedRenewal(c.log, err)
	}
	a.beginPause()
	a.source, a.failure, a.askAt = nil, err, a.startOverAt
	return a
}

// startOver returns the answer that follows a, whose credentials S3 has rejected. They stay unless
// there are new ones, because a file may be half written or a service down.
func (c *s3Credentials) startOver(a sdkAnswer) sdkAnswer {
	source, fresh, err := c.askSDK(nil)
	switch {
	case err == nil && fresh.HasKeys():
		a.source, a.credentials, a.failure, a.askAt = source, fresh, nil, time.Now().Add(shareFor(fresh))
	case a.credentials.HasKeys():
		a.failure = cmp.Or(err, errors.New("the AWS settings no longer name a source of credentials"))
	}
	a.beginPause()
	return a
}

// askSDK returns a source and its credentials. If source is nil, the AWS settings name it.
func (c *s3Credentials) askSDK(source aws.CredentialsProvider) (_ aws.CredentialsProvider, fresh aws.Credentials, err error) {
	if source == nil {
		if source, err = namedSource(c.region); err != nil {
			return nil, fresh, err
		}
	}
	fresh, err = askSource(source, c.log)
	return source, fresh, err
}

// err returns why there are no credentials, or nil.
func (a *sdkAnswer) err() error {
	if a.credentials.HasKeys() {
		return nil
	}
	return a.failure
}

func (a *sdkAnswer) beginPause() {
	if time.Since(a.startOverAt) > maxSourcePause {
		a.pause = 0
	}
	a.pause = min(max(2*a.pause, minSourcePause), maxSourcePause)
	a.startOverAt = time.Now().Add(a.pause)
}

// shareFor returns for how long requests use credentials before the SDK is asked again.
func shareFor(c aws.Credentials) time.Duration {
	left := time.Until(c.Expires)
	switch {
	case !c.CanExpire:
		return maxAnswerAge
	case left <= 0: // S3 may still accept them, and if not, the SDK starts over
		return maxSourcePause
	}
	return min(max(left/2, minSourcePause), left, maxAnswerAge)
}

func sameKeys(a, b aws.Credentials) bool {
	return a.AccessKeyID == b.AccessKeyID && a.SecretAccessKey == b.SecretAccessKey && a.SessionToken == b.SessionToken
}
