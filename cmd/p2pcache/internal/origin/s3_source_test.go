package origin_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// containerSource starts the credentials endpoint of a container, and counts its requests.
func containerSource(t *testing.T, serve func(w http.ResponseWriter, request int64)) *atomic.Int64 {
	t.Helper()
	withoutKeys(t)
	var asked atomic.Int64
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", service(t, func(w http.ResponseWriter, _ *http.Request) { serve(w, asked.Add(1)) }).URL)
	return &asked
}

func issue(w io.Writer, id int64, life time.Duration) {
	fmt.Fprintf(w, `{"Version": 1, "AccessKeyId": "id%d", "SecretAccessKey": "s", "Expiration": %q}`,
		id, time.Now().Add(life).Format(time.RFC3339))
}

func refuse(w http.ResponseWriter) {
	w.WriteHeader(http.StatusForbidden)
	io.WriteString(w, `{"code": "RoleWasDetached"}`)
}

// wantFewRequests loads many keys, and requires that the source is asked at most once a second,
// apart from a first request and a renewal.
func wantFewRequests(t *testing.T, asked func() int64) {
	t.Helper()
	load, began := configured(t, origin.Config{Spec: "s3://b", Retries: -1}), time.Now()
	const loads = 50
	for i := range loads {
		_, _ = load(t.Context(), fmt.Sprint(i))
	}
	if got, most := asked(), min(2+int64(time.Since(began).Seconds()), loads/2); got == 0 || got > most {
		t.Errorf("the source was asked %d times, want 1 to %d", got, most)
	}
}

func TestCredentialsArriveAfterTheLoadThatAskedForThem(t *testing.T) {
	failingBucket(t, 0, 0, "")
	ctx, giveUp := context.WithCancel(t.Context())
	release := make(chan struct{})
	asked := containerSource(t, func(w http.ResponseWriter, request int64) {
		giveUp()
		<-release
		issue(w, request, time.Hour)
	})
	from, load := originOf(t, origin.Config{Spec: "s3://b"})
	for range 3 {
		if _, err := load(ctx, "k"); err == nil || !strings.Contains(err.Error(), "has not answered yet") {
			t.Errorf("got %v, want a wait for the source", err)
		}
	}
	close(release)
	wantData(t, load, "k", "value")
	origin.AgeCredentials(from)
	wantData(t, load, "k", "value")
	if asked.Load() != 1 {
		t.Errorf("the source was asked %d times, want once", asked.Load())
	}
}

func TestAServiceIsNotAskedForCredentialsAtEachLoad(t *testing.T) {
	for name, c := range map[string]struct {
		rejections int64
		serve      func(http.ResponseWriter, int64)
	}{
		"failing":        {0, func(w http.ResponseWriter, _ int64) { refuse(w) }},
		"nearly expired": {0, func(w http.ResponseWriter, n int64) { issue(w, n, 30*time.Second) }},
		"expired":        {0, func(w http.ResponseWriter, n int64) { issue(w, n, -time.Minute) }},
		"rejected by S3": {1000, func(w http.ResponseWriter, n int64) { issue(w, n, time.Hour) }},
	} {
		t.Run(name, func(t *testing.T) {
			failingBucket(t, c.rejections, http.StatusBadRequest, "ExpiredToken")
			wantFewRequests(t, containerSource(t, c.serve).Load)
		})
	}
}

func TestAProgramIsNotRunForCredentialsAtEachLoad(t *testing.T) {
	testenv.Program(t, "sh", "dash")
	var expired strings.Builder
	issue(&expired, 1, -time.Minute)
	for name, command := range map[string]string{"failing": "exit 7", "expired": "echo '" + expired.String() + "'"} {
		t.Run(name, func(t *testing.T) {
			failingBucket(t, 0, 0, "")
			withoutKeys(t)
			runs := filepath.Join(t.TempDir(), "runs")
			awsFile(t, "AWS_CONFIG_FILE", fmt.Sprintf("[default]\ncredential_process=echo >>%s && %s", runs, command))
			wantFewRequests(t, func() int64 {
				lines, _ := os.ReadFile(runs)
				return int64(len(lines))
			})
		})
	}
}

func TestAFailedProgramShowsItsExitStatus(t *testing.T) {
	testenv.Program(t, "sh", "dash")
	failingBucket(t, 0, 0, "")
	withoutKeys(t)
	awsFile(t, "AWS_CONFIG_FILE", "[default]\ncredential_process=echo "+s3test.SecretKey+" && exit 7")
	wantFailure(t, configured(t, origin.Config{Spec: "s3://b"}), "k", "exit status 7")
}

func TestLoadsShowWhyARenewalFailsUntilItSucceeds(t *testing.T) {
	s3test.Setenv(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Authorization"), "Credential=id1/") {
			s3test.WriteError(w, http.StatusBadRequest, "ExpiredToken")
		}
	}).URL)
	var isRepaired atomic.Bool
	containerSource(t, func(w http.ResponseWriter, request int64) {
		if request == 1 || isRepaired.Load() {
			issue(w, request, time.Hour)
			return
		}
		refuse(w)
	})
	from, load := originOf(t, origin.Config{Spec: "s3://b"})
	for range 3 {
		wantFailure(t, load, "k", "RoleWasDetached")
	}
	isRepaired.Store(true)
	origin.AgeCredentials(from)
	wantData(t, load, "k", "")
}

func TestAFailedRenewalIsLoggedWhileS3AcceptsTheCredentials(t *testing.T) {
	failingBucket(t, 0, 0, "")
	containerSource(t, func(w http.ResponseWriter, request int64) {
		if request == 1 {
			issue(w, request, -time.Minute) // so that the next load waits for the renewal
			return
		}
		refuse(w)
	})
	var log strings.Builder
	from, err := origin.New(origin.Config{Spec: "s3://b"}, zerolog.New(&log))
	if err != nil {
		t.Fatal(err)
	}
	load, err := from.Loader("g", limit)
	if err != nil {
		t.Fatal(err)
	}
	wantData(t, load, "k", "value")
	origin.AgeCredentials(from)
	wantData(t, load, "k", "value")
	if !strings.Contains(log.String(), "RoleWasDetached") {
		t.Errorf("the log is %q, want the endpoint's reason", &log)
	}
}
