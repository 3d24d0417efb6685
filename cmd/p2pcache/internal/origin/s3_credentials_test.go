package origin_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/objects"
)

func withoutKeys(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
}

func TestAPublicBucketIsAskedWithoutASignature(t *testing.T) {
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "signature:"+r.Header.Get("Authorization"))
	}).URL)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	wantFailure(t, configured(t, origin.Config{Spec: "s3://b"}), "k", "only one of")
	withoutKeys(t)
	wantData(t, configured(t, origin.Config{Spec: "s3://b"}), "k", "signature:")
}

func TestCredentialsResolveAtLoadAndReportFailure(t *testing.T) {
	bucketAsked := failingBucket(t, 1, 403, "AccessDenied")
	withoutKeys(t)
	source, sourceAsked := failing(t, 100, status(http.StatusNotFound))
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", strings.TrimSuffix(source, "{key}"))
	load := configured(t, origin.Config{Spec: "s3://b", NotFound: []int{403}})
	if sourceAsked.Load() != 0 {
		t.Error("the source was asked before a load")
	}
	wantFailure(t, load, "k", "no credentials for S3")
	if sourceAsked.Load() == 0 || bucketAsked.Load() != 0 {
		t.Errorf("%d requests to the source and %d to the bucket, want only the first", sourceAsked.Load(), bucketAsked.Load())
	}
}

func TestErrorsOmitCredentialProcessOutput(t *testing.T) {
	testenv.Program(t, "sh", "dash")
	failingBucket(t, 0, 0, "")
	withoutKeys(t)
	awsFile(t, "AWS_CONFIG_FILE", "[default]\ncredential_process=echo "+s3test.SecretKey)
	wantFailure(t, configured(t, origin.Config{Spec: "s3://b"}), "k", "credential_process")
}

func TestNewKeysInAFileAreUsedAfterS3RefusesTheOldOnes(t *testing.T) {
	for _, code := range []string{"InvalidAccessKeyId", "SignatureDoesNotMatch", "AccessDenied"} {
		s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
			if !strings.Contains(r.Header.Get("Authorization"), "Credential=new/") {
				s3test.WriteError(w, http.StatusForbidden, code)
			}
		}).URL)
		withoutKeys(t)
		const profile = "[default]\naws_secret_access_key=s\naws_access_key_id="
		awsFile(t, "AWS_SHARED_CREDENTIALS_FILE", profile+"old")
		load := configured(t, origin.Config{Spec: "s3://b"})
		wantFailure(t, load, "k", code)
		if err := os.WriteFile(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), []byte(profile+"new"), 0o600); err != nil {
			t.Fatal(err)
		}
		wantData(t, load, "k", "")
	}
}

// tokenBucket starts a bucket that accepts the session token in valid, and calls refused for each
// other one. The credentials file has the token "1".
func tokenBucket(t *testing.T, valid *atomic.Int64, refused func()) {
	t.Helper()
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Amz-Security-Token") != fmt.Sprint(valid.Load()) {
			refused()
			s3test.WriteError(w, http.StatusBadRequest, "ExpiredToken")
			return
		}
		if r.URL.Path == "/b/large" {
			tagged(oldContent)(w, r)
			return
		}
		io.WriteString(w, "value")
	}).URL)
	withoutKeys(t)
	awsFile(t, "AWS_SHARED_CREDENTIALS_FILE", tokenProfile+"1")
	valid.Store(1)
}

const tokenProfile = "[default]\naws_access_key_id=id\naws_secret_access_key=s\naws_session_token="

func writeCredentials(t *testing.T, text string) {
	if err := os.WriteFile(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), []byte(text), 0o600); err != nil {
		t.Error(err)
	}
}

func TestExpiredTokenIsRetriedEvenWithoutRetries(t *testing.T) {
	var valid atomic.Int64
	tokenBucket(t, &valid, func() {})
	load := configured(t, origin.Config{Spec: "s3://b", Retries: -1})
	wantData(t, load, "k", "value")
	valid.Store(2)
	writeCredentials(t, tokenProfile+"2")
	wantData(t, load, "k", "value")
}

func TestADownloadWaitsForATokenThatIsRenewedLate(t *testing.T) {
	var valid, refusals atomic.Int64
	tokenBucket(t, &valid, func() {
		if refusals.Add(1) == 2 {
			writeCredentials(t, tokenProfile+"2")
		}
	})
	g := objectsOf(t, origin.Config{Spec: "s3://b"})
	o, err := g.Open(t.Context(), "large")
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	valid.Store(2)
	if _, err := o.ReadAt(make([]byte, 1), 5*chunkBytes); err != nil {
		t.Errorf("after %d refusals: %v", refusals.Load(), err)
	}
}

func TestPartlyWrittenFileKeepsCredentials(t *testing.T) {
	var valid atomic.Int64
	tokenBucket(t, &valid, func() {})
	from, load := originOf(t, origin.Config{Spec: "s3://b"})
	wantData(t, load, "k", "value")
	for _, text := range []string{"", "[default]\naws_access_key_id=id"} {
		writeCredentials(t, text)
		valid.Store(0)
		origin.AgeCredentials(from)
		if _, err := load(t.Context(), "k"); err == nil || errors.Is(err, objects.ErrRefused) {
			t.Errorf("an expired token gives %v, want an outage", err)
		}
		valid.Store(1)
		wantData(t, load, "k", "value")
	}
}

func TestASessionIsCreatedAgainWithFreshCredentials(t *testing.T) {
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !r.URL.Query().Has("session"):
			io.WriteString(w, "value")
		case r.Header.Get("X-Amz-Security-Token") != "2":
			writeCredentials(t, tokenProfile+"2")
			s3test.WriteError(w, http.StatusBadRequest, "ExpiredToken")
		default:
			fmt.Fprintf(w, `<CreateSessionResult><Credentials><AccessKeyId>i</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
				<SessionToken>t</SessionToken><Expiration>%s</Expiration></Credentials></CreateSessionResult>`,
				time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
		}
	}).URL)
	withoutKeys(t)
	awsFile(t, "AWS_SHARED_CREDENTIALS_FILE", tokenProfile+"1")
	wantData(t, configured(t, origin.Config{Spec: "s3://" + directoryBucket}), "k", "value")
}

func TestCredentialsAreDroppedOnlyIfS3CallsThemInvalid(t *testing.T) {
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		if code := strings.TrimPrefix(r.URL.Path, "/b/"); code != "k" {
			s3test.WriteError(w, http.StatusForbidden, code)
		}
	}).URL)
	withoutKeys(t)
	var issued atomic.Int64
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", service(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"AccessKeyId": "id%d", "SecretAccessKey": "s", "Token": "t", "Expiration": %q}`,
			issued.Add(1), time.Now().Add(6*time.Hour).Format(time.RFC3339))
	}).URL)
	for code, want := range map[string]int64{"AccessDenied": 1, "KeyTooLongError": 1, "SignatureDoesNotMatch": 1, "ExpiredToken": 2} {
		issued.Store(0)
		from, load := originOf(t, origin.Config{Spec: "s3://b"})
		wantData(t, load, "k", "")
		origin.AgeCredentials(from)
		wantFailure(t, load, code, code)
		wantData(t, load, "k", "")
		if issued.Load() != want {
			t.Errorf("%s: credentials were issued %d times, want %d", code, issued.Load(), want)
		}
	}
}
