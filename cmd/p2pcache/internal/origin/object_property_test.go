package origin_test

import (
	cryptorand "crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/objects"
)

var histories = flag.Int("histories", testenv.Size(2, 20),
	"number of seeds for each origin in TestEveryCompleteDownloadIsOneVersionOfOneFile")

// route is how a changingOrigin leads from its one key to a file.
type route string

const (
	direct      route = "direct"
	byPath      route = "a redirect to a path"
	byQuery     route = "a redirect to a query"
	signedQuery route = "a redirect to a path with a signed query"
	signedPath  route = "a redirect to a signed path"
	bucket      route = "a bucket"
)

// changingOrigin has files of one size, and a key that leads to one of them. Each file numbers its
// own revisions, so different files have the same validators. That is not so with signedPath, which
// is the documented exception.
type changingOrigin struct {
	t     *testing.T
	route route

	mu        sync.Mutex // guards the fields below
	random    *rand.Rand
	files     [3]changingFile
	current   int      // the index of the key's file
	published []string // each content that the key has had
	revisions int      // of all files
	asTime    bool     // the validator is Last-Modified, and not an ETag
	token     int      // the only session token that has not expired
	pending   func()   // a change that waits for countdown more requests, or nil
	countdown int
}

type changingFile struct {
	content  string
	revision int
}

func (o *changingOrigin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o.mu.Lock()
	o.countdown--
	if o.countdown <= 0 {
		o.flushLocked()
	}
	serve := o.handlerLocked(r)
	o.mu.Unlock()
	serve.ServeHTTP(w, r)
}

func (o *changingOrigin) handlerLocked(r *http.Request) http.Handler {
	index := o.current
	switch {
	case o.route == bucket && r.Header.Get("X-Amz-Security-Token") != fmt.Sprint(o.token):
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			s3test.WriteError(w, http.StatusBadRequest, "ExpiredToken")
		})
	case o.route == bucket, o.route == direct:
	case r.URL.Path == "/k":
		return http.RedirectHandler(o.locationLocked(), http.StatusFound)
	case o.route == byQuery:
		fmt.Sscan(r.URL.Query().Get("file"), &index)
	default:
		fmt.Sscan(path.Base(r.URL.Path), &index)
	}
	f := o.files[index]
	if o.asTime {
		return ranged(f.content, longAgo.Add(time.Duration(f.revision)*time.Hour))
	}
	return ranged(f.content, time.Time{}, "Etag", fmt.Sprintf(`"%d"`, f.revision))
}

func (o *changingOrigin) locationLocked() string {
	switch o.route {
	case byQuery:
		return fmt.Sprintf("/get?file=%d", o.current)
	case signedQuery:
		return fmt.Sprintf("/files/%d?s=%s", o.current, cryptorand.Text())
	case signedPath:
		return fmt.Sprintf("/%s/%d", cryptorand.Text(), o.current)
	default:
		return fmt.Sprintf("/files/%d", o.current)
	}
}

func (o *changingOrigin) writeLocked(index int) {
	o.revisions++
	f := &o.files[index]
	f.content = randomText(byte(o.revisions), objectBytes)
	f.revision++
	if o.route == signedPath {
		f.revision = o.revisions
	}
	o.published = append(o.published, o.files[o.current].content)
}

func (o *changingOrigin) rotateLocked() {
	o.token++
	profile := fmt.Sprintf("[default]\naws_access_key_id=id\naws_secret_access_key=s\naws_session_token=%d\n", o.token)
	if err := os.WriteFile(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), []byte(profile), 0o600); err != nil {
		o.t.Error(err)
	}
}

func (o *changingOrigin) flushLocked() {
	if o.pending != nil {
		o.pending()
		o.pending = nil
	}
}

// change schedules a random change for one of the next requests, so it may also hit a Stat.
func (o *changingOrigin) change() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.flushLocked()
	o.countdown = o.random.IntN(6)
	other := (o.current + 1 + o.random.IntN(len(o.files)-1)) % len(o.files)
	switch kind := o.random.IntN(6); {
	case kind == 0:
		o.pending = func() { o.asTime = !o.asTime }
	case kind == 1 && o.route != direct && o.route != bucket:
		o.pending = func() { o.writeLocked(other) }
	case kind <= 2, o.route == direct:
		o.pending = func() { o.writeLocked(o.current) }
	case o.route == bucket:
		o.pending = o.rotateLocked
	default:
		o.pending = func() {
			o.current = other
			o.published = append(o.published, o.files[other].content)
		}
	}
}

// settle ends the changes, and returns the key's content.
func (o *changingOrigin) settle() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.flushLocked()
	return o.files[o.current].content
}

// hasPublished reports whether the key has had a content that begins with some bytes.
func (o *changingOrigin) hasPublished(beginning string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.published, func(content string) bool { return strings.HasPrefix(content, beginning) })
}

func startChangingOrigin(t *testing.T, r route, seed uint64) (*changingOrigin, *objectGroup) {
	t.Helper()
	o := &changingOrigin{t: t, route: r, random: rand.New(rand.NewPCG(seed, 1))}
	for i := range o.files {
		o.writeLocked(i)
	}
	url := service(t, o.ServeHTTP).URL
	if r != bucket {
		return o, objectsOf(t, origin.Config{Spec: url + "/{key}"})
	}
	s3test.Setenv(t, url)
	withoutKeys(t)
	awsFile(t, "AWS_SHARED_CREDENTIALS_FILE", "")
	o.rotateLocked()
	return o, objectsOf(t, origin.Config{Spec: "s3://b"})
}

// partialDownload is a download that is read in steps.
type partialDownload struct {
	*objects.Object
	got strings.Builder
}

// A download may be cut only because the object has changed, and never because of credentials. For
// a larger run, use -histories.
func TestEveryCompleteDownloadIsOneVersionOfOneFile(t *testing.T) {
	for _, r := range []route{direct, byPath, byQuery, signedQuery, signedPath, bucket} {
		t.Run(string(r), func(t *testing.T) {
			var complete, cut int
			for seed := range uint64(*histories) {
				t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
					c, n := runHistory(t, r, seed)
					complete, cut = complete+c, cut+n
				})
			}
			t.Logf("%d downloads were complete, and %d were cut", complete, cut)
			if complete+cut > 100 && (complete == 0 || cut == 0) {
				t.Error("the histories do not cover both outcomes")
			}
		})
	}
}

// runHistory interleaves three clients with changes, and counts how their downloads end.
func runHistory(t *testing.T, r route, seed uint64) (complete, cut int) {
	o, g := startChangingOrigin(t, r, seed)
	random := rand.New(rand.NewPCG(seed, 2))
	var clients [3]*partialDownload
	for step := range 60 {
		if random.IntN(6) == 0 {
			o.change()
		}
		i := random.IntN(len(clients))
		if clients[i] == nil {
			object, err := g.Open(t.Context(), "k")
			if err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
			t.Cleanup(func() { object.Close() })
			clients[i] = &partialDownload{Object: object}
		}
		d := clients[i]
		_, err := io.CopyN(&d.got, d, random.Int64N(5*chunkBytes))
		switch {
		case !o.hasPublished(d.got.String()):
			t.Fatalf("step %d: the %d bytes of a download are of no single version", step, d.got.Len())
		case err == nil:
			continue
		case errors.Is(err, objects.ErrChanged):
			cut++
		case errors.Is(err, io.EOF) && d.got.Len() == objectBytes:
			complete++
		default:
			t.Fatalf("step %d: a download failed after %d bytes: %v", step, d.got.Len(), err)
		}
		d.Close()
		clients[i] = nil
	}
	// A download may still join the load of a chunk that has met the last change, or get an Info
	// that was loaded just before that change.
	current := o.settle()
	for attempt := 1; ; attempt++ {
		got, _, err := g.download("k")
		if got == current {
			break
		}
		isEarlier := err == nil && len(got) == objectBytes && o.hasPublished(got)
		if (!isEarlier && !errors.Is(err, objects.ErrChanged)) || attempt > objectBytes/chunkBytes {
			t.Fatalf("after the last change, got %d bytes, %v; want the current version", len(got), err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return complete, cut
}
