package origin_test

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
)

const directoryBucket = "b--use1-az4--x-s3"

func TestSignatureCoversOnlyProxySafeHeaders(t *testing.T) {
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, r.Host, r.RequestURI, r.UserAgent(), r.Header["Accept-Encoding"], r.Header["Range"], r.Header["Authorization"])
	}).URL)
	c := origin.Config{Spec: "s3://b", Region: "my_region", Headers: map[string]string{
		"Accept-Encoding": "br", "Host": "my_store", "X-Amz-Request-Payer": "requester", "X-Goog-User-Project": "p",
	}}
	_, got, err := origin.Ask(t.Context(), c, "a//b\xff/", http.Header{"Range": {"bytes=1-3"}})
	for _, want := range []string{
		"my_store /b/a//b%FF/ p2pcache [br] [bytes=1-3]", "/my_region/s3/aws4_request",
		"SignedHeaders=host;x-amz-content-sha256;x-amz-date;x-amz-request-payer;x-goog-user-project,",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %q, %v; want %q in it", got, err, want)
		}
	}
}

func TestTheSDKDoesNotJudgeAReply(t *testing.T) {
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Amz-Checksum-Crc32", "AAAAAA==")
		w.Header().Set("Last-Modified", "yesterday")
		io.WriteString(w, "value")
	}).URL)
	wantData(t, configured(t, origin.Config{Spec: "s3://b"}), "k", "value")
}

// skewedBucket starts an endpoint whose clock and whose Date are ahead. It counts the requests.
func skewedBucket(t *testing.T, clock, date time.Duration) *atomic.Int64 {
	t.Helper()
	var asked atomic.Int64
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		w.Header().Set("Date", time.Now().Add(date).UTC().Format(http.TimeFormat))
		signed, _ := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
		if (time.Until(signed) - clock).Abs() > 15*time.Minute {
			s3test.WriteError(w, http.StatusForbidden, "RequestTimeTooSkewed")
		}
	}).URL)
	return &asked
}

func TestAWrongClockCostsOneRequest(t *testing.T) {
	for _, c := range []struct {
		clock, date time.Duration
		want        int64
	}{{time.Hour, time.Hour, 4}, {-time.Hour, -time.Hour, 4}, {0, time.Hour, 3}} {
		asked := skewedBucket(t, c.clock, c.date)
		load := configured(t, origin.Config{Spec: "s3://b"})
		for range 3 {
			wantData(t, load, "k", "")
		}
		if asked.Load() != c.want {
			t.Errorf("%+v: %d requests", c, asked.Load())
		}
	}
	skewedBucket(t, time.Hour, -time.Hour)
	wantFailure(t, configured(t, origin.Config{Spec: "s3://b"}), "k", "403 RequestTimeTooSkewed")
}

func TestTheCABundleOfTheAWSSettingsIsTrusted(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Proto) }))
	server.EnableHTTP2, server.Config.ErrorLog = true, log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	s3test.Setenv(t, server.URL)
	c := origin.Config{Spec: "s3://b", Retries: -1}
	wantFailure(t, configured(t, c), "k", "certificate")
	awsFile(t, "AWS_CA_BUNDLE", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	wantData(t, configured(t, c), "k", "HTTP/2.0")
	awsFile(t, "AWS_CONFIG_FILE", "[default]\nca_bundle="+os.Getenv("AWS_CA_BUNDLE"))
	t.Setenv("AWS_CA_BUNDLE", "")
	wantData(t, configured(t, c), "k", "HTTP/2.0")
}

// sessionBucket starts a directory bucket whose objects tell how they were asked for. It grants
// only one session, and calls create before that.
func sessionBucket(t *testing.T, create func()) {
	t.Helper()
	var granted atomic.Bool
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		_, scope, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
		id, _, _ := strings.Cut(scope, "/")
		switch {
		case !strings.Contains(scope, "/eu-north-1/s3express/"):
			s3test.WriteError(w, http.StatusForbidden, "AccessDenied")
		case !r.URL.Query().Has("session"):
			fmt.Fprint(w, r.URL.Path, " ", id, " ", r.Header.Get("X-Amz-S3session-Token"))
		case id != s3test.AccessKey, granted.Swap(true):
			s3test.WriteError(w, http.StatusForbidden, "AccessDenied")
		default:
			create()
			fmt.Fprintf(w, `<CreateSessionResult><Credentials><AccessKeyId>id</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
				<SessionToken>token</SessionToken><Expiration>%s</Expiration></Credentials></CreateSessionResult>`,
				time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
		}
	}).URL)
	t.Setenv("AWS_REGION", "eu-north-1")
}

func TestADirectoryBucketIsReadInOneSession(t *testing.T) {
	first, cancel := context.WithCancel(t.Context())
	defer cancel()
	sessionBucket(t, cancel) // the session outlasts the load that has begun it
	c := origin.Config{Spec: "s3://" + directoryBucket, NotFound: []int{403, 404}}
	load := configured(t, c)
	if _, err := load(first, "k"); err == nil {
		t.Error("a canceled load has succeeded")
	}
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); {
		if _, err := load(t.Context(), "k"); err == nil { // the session has arrived
			break
		}
	}
	for _, key := range []string{"a", "b"} {
		wantData(t, load, key, "/"+directoryBucket+"/"+key+" id token")
	}
	wantFailure(t, configured(t, c), "k", "AccessDenied")
	withoutKeys(t)
	wantFailure(t, configured(t, origin.Config{Spec: c.Spec}), "k", "403 AccessDenied to a request without credentials")
}

// The proxy refuses each tunnel, so nothing leaves loopback.
func TestRequestsToAmazonGoToTheHostOfTheBucket(t *testing.T) {
	s3test.Setenv(t, "")
	t.Setenv("AWS_MAX_ATTEMPTS", "1") // for the session
	for _, c := range []struct{ bucket, region, want string }{
		{"bkt", "eusc-de-east-1", "bkt.s3.eusc-de-east-1.amazonaws.eu:443"},
		{directoryBucket, "us-east-1", directoryBucket + ".s3express-use1-az4.us-east-1.amazonaws.com:443"},
	} {
		var asked atomic.Value
		proxy := service(t, func(w http.ResponseWriter, r *http.Request) {
			asked.Store(r.Host)
			w.WriteHeader(http.StatusForbidden)
		})
		wantFailure(t, configured(t, origin.Config{Spec: "s3://" + c.bucket, Region: c.region, Proxy: proxy.URL, Retries: -1}), "k", "Forbidden")
		if asked.Load() != c.want {
			t.Errorf("the proxy was asked for %v, want %s", asked.Load(), c.want)
		}
	}
}
