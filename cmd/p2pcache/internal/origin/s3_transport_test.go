package origin_test

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// failingBucket starts an S3 endpoint whose first replies are errors. It counts the requests.
func failingBucket(t *testing.T, times int64, status int, code string) *atomic.Int64 {
	t.Helper()
	url, asked := failing(t, times, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/other-bucket/k")
		w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
		s3test.WriteError(w, status, code)
	})
	s3test.Setenv(t, strings.TrimSuffix(url, "/{key}"))
	return asked
}

func TestOnlyAnErrorAboutTheKeyMeansNotFound(t *testing.T) {
	for _, c := range []struct {
		status     int
		code, want string // want is "" for not found
	}{
		{404, "NoSuchKey", ""},
		{403, "AccessDenied", ""},
		{404, "NoSuchBucket", "404 NoSuchBucket"},
		{403, "RequestTimeTooSkewed", "403 RequestTimeTooSkewed"},
		{400, "ExpiredToken", "400 ExpiredToken"},
		{400, "AuthorizationHeaderMalformed", "the bucket is in the region eu-west-1, not us-east-1"},
		{301, "PermanentRedirect", "301 PermanentRedirect: the bucket is in the region eu-west-1"},
		{307, "TemporaryRedirect", "307 TemporaryRedirect"},
		{409, "two\nlines", "409 Conflict"},
	} {
		asked := failingBucket(t, 1, c.status, c.code)
		load := configured(t, origin.Config{Spec: "s3://b", NotFound: []int{403, 404}})
		if c.want != "" {
			wantFailure(t, load, "k", c.want)
		} else if _, err := load(t.Context(), "k"); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("%s: got %v, want not found", c.code, err)
		}
		if asked.Load() != 1 {
			t.Errorf("%s: %d requests, want 1", c.code, asked.Load())
		}
	}
}

func TestARedirectWithinTheRegionIsNotFollowed(t *testing.T) {
	failingBucket(t, 1, 307, "TemporaryRedirect")
	wantFailure(t, configured(t, origin.Config{Spec: "s3://b", Region: "eu-west-1"}), "k", "307 TemporaryRedirect")
}

func TestS3IsAskedAgainAfterATemporaryError(t *testing.T) {
	const backoff = (25 + 50 + 100) * time.Millisecond
	for _, c := range []struct {
		status int
		code   string
		least  time.Duration
	}{{503, "SlowDown", backoff}, {429, "TooManyRequests", backoff}, {500, "InternalError", 0}} {
		failingBucket(t, origin.DefaultS3Retries, c.status, c.code)
		began := time.Now()
		wantData(t, configured(t, origin.Config{Spec: "s3://b"}), "k", "value")
		if took := time.Since(began); took < c.least {
			t.Errorf("%s: the retries took %v, want at least %v", c.code, took, c.least)
		}
		failingBucket(t, 2, c.status, c.code)
		wantFailure(t, configured(t, origin.Config{Spec: "s3://b", Retries: 1}), "k", c.code)
	}
}

func TestTheErrorCodeOverrulesAMisleadingStatus(t *testing.T) {
	for _, c := range []struct {
		status      int
		code        string
		isThrottled bool
	}{
		{400, "RequestTimeout", false},
		{408, "RequestTimeoutException", false},
		{400, "InvalidToken", false},
		{400, "ThrottlingException", true},
		{403, "RequestLimitExceeded", true},
		{503, "Throttling", true},
		{509, "BandwidthLimitExceeded", true},
	} {
		config := origin.Config{Spec: "s3://b", NotFound: []int{400, 403, 404}}
		failingBucket(t, 1, c.status, c.code)
		wantData(t, configured(t, config), "k", "value")
		failingBucket(t, 1, c.status, c.code)
		objectsOf(t, config).want("k", "value")

		failingBucket(t, 1, c.status, c.code)
		config.Retries = -1
		_, err := configured(t, config)(t.Context(), "k")
		isOutage := err != nil && !errors.Is(err, node.ErrNotFound) && !errors.Is(err, objects.ErrRefused)
		if !isOutage || !strings.Contains(err.Error(), c.code) || errors.Is(err, origin.ErrThrottled) != c.isThrottled {
			t.Errorf("%+v: got %v, want an outage with that code", c, err)
		}
	}
}
