package bench

import (
	"bytes"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

var objectFlag = flag.Int64("object", 0, "MiB of the object that is downloaded (default 1024 in benchmarks, and 64 in tests)")

const (
	nginx           = "nginx"
	objectMembers   = 3
	objectChunk     = 2 << 20 // the default of package objects
	downloadClients = 20
)

func objectBytes(isSmall bool) int64 {
	switch {
	case *objectFlag > 0:
		return *objectFlag << 20
	case isSmall:
		return 64 << 20
	}
	return 1 << 30
}

// chunkFor gives a small object as many chunks as a large one, so that they spread as evenly.
func chunkFor(size int64) int64 { return min(objectChunk, size/512) }

// BenchmarkDownload downloads a cached object from nginx, and through each member of a cluster in
// turn. With copies=room, a member can hold the whole object. Otherwise it holds less than half.
func BenchmarkDownload(b *testing.B) {
	size := objectBytes(testing.Short())
	for _, c := range []struct {
		copies     string
		groupBytes int64
	}{{"room", size * 3 / 2}, {"no-room", size * 7 / 16}} {
		b.Run("copies="+c.copies, func(b *testing.B) {
			b.Cleanup(stopSystems)
			origin := startObjectOrigin(b, size)
			ours, theirs := startObjectCluster(b, origin, c.groupBytes).urls(), []string{startNginx(b, origin)}
			for _, url := range append(theirs, ours...) {
				if err := origin.verify(url+"object", io.Discard); err != nil {
					b.Fatal(err)
				}
			}
			for _, callers := range callerCounts(b) {
				b.Run(fmt.Sprint("callers=", callers), func(b *testing.B) {
					compareDownloads(b, origin, newDownloads(b, ours, callers, size), newDownloads(b, theirs, callers, size))
				})
			}
		})
	}
}

func compareDownloads(b *testing.B, origin *objectOrigin, ours, theirs *load) {
	before := origin.sent.Load()
	for range turns() {
		ours.run()
		theirs.run()
	}
	sent := origin.sent.Load() - before // in a full group, copies displace some of the owners' chunks
	if sent > origin.size/4 {
		b.Fatalf("the object was not cached: the origin has sent %d bytes", sent)
	}
	size := float64(origin.size)
	reportFor(b, p2pcache, map[string]float64{"B/s": ours.rate() * size, "reloaded-B": float64(sent)})
	reportFor(b, nginx, map[string]float64{"B/s": theirs.rate() * size})
}

// newDownloads returns callers that download the object from each server in turn.
func newDownloads(b *testing.B, urls []string, callers int, size int64) *load {
	return newLoad(b, callers, func(n int) func() error {
		return func() error {
			n++
			return download(urls[n%len(urls)]+"object", size, io.Discard)
		}
	})
}

// BenchmarkColdRange gets 100 bytes from the middle of objects of 10 GB that nobody has asked for.
func BenchmarkColdRange(b *testing.B) {
	b.Cleanup(stopSystems)
	origin := startObjectOrigin(b, 10e9)
	urls := map[string][]string{p2pcache: startObjectCluster(b, origin, 256<<20).urls(), nginx: {startNginx(b, origin)}}
	const ranges = 60
	took, sent := map[string][]time.Duration{}, map[string]int64{}
	for i := range ranges {
		for system, urls := range urls {
			firstByte, loaded := origin.getColdRange(b, fmt.Sprint(urls[i%len(urls)], i))
			took[system], sent[system] = append(took[system], firstByte), sent[system]+loaded
		}
	}
	b.Run("range=100B", func(b *testing.B) {
		for _, system := range []string{p2pcache, nginx} {
			reportFor(b, system, map[string]float64{"ns/first-byte": medianTime(took[system]), "origin-B": float64(sent[system] / ranges)})
		}
	})
}

// getColdRange returns the time until the reply began, and how many bytes the origin has sent.
func (o *objectOrigin) getColdRange(t testing.TB, url string) (firstByte time.Duration, loaded int64) {
	got, want, offset := make([]byte, 100), make([]byte, 100), o.size/2
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+99))
	before, began := o.sent.Load(), time.Now()
	reply, err := downloader.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	_, err = io.ReadFull(reply.Body, got)
	firstByte = time.Since(began)
	if _, _ = o.versions[0].ReadAt(want, offset); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s: %s with %q, %v", url, reply.Status, got, err)
	}
	// A server may answer before its load has ended, or go on loading after its reply.
	for last := int64(-1); loaded != last; time.Sleep(20 * time.Millisecond) {
		last, loaded = loaded, o.sent.Load()-before
	}
	return firstByte, loaded
}

var downloader = http.Client{Timeout: 3 * time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: downloadClients}}

// download writes an object to w. Its buffer is large, so that the client takes little of the time.
func download(url string, size int64, w io.Writer) error {
	reply, err := downloader.Get(url)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	n, err := io.CopyBuffer(struct{ io.Writer }{w}, reply.Body, make([]byte, 256<<10))
	if err != nil {
		return fmt.Errorf("%s: after %d bytes: %w", url, n, err)
	}
	if reply.StatusCode != http.StatusOK || n != size {
		return fmt.Errorf("%s: %s with %d bytes, want %d", url, reply.Status, n, size)
	}
	return nil
}

// verify downloads the version that is current at first, and compares its checksum.
func (o *objectOrigin) verify(url string, w io.Writer) error {
	content, sum := o.versions[o.version.Load()], crc32.New(castagnoli)
	if err := download(url, o.size, io.MultiWriter(sum, w)); err != nil {
		return err
	}
	if want := content.checksum(o.size); sum.Sum32() != want {
		return fmt.Errorf("%s: the checksum is %08x, want %08x", url, sum.Sum32(), want)
	}
	return nil
}

// sizedGroup is the smallest group for which the manual's advice on memory was measured. In a much
// smaller one, the program's own needs outweigh the third that the advice adds.
const sizedGroup = 256 << 20

// advisedLimit is the GOMEMLIMIT that docs/production.md advises.
func advisedLimit(groupBytes int64) int64 { return max(groupBytes, sizedGroup) * 4 / 3 }

func startObjectCluster(t testing.TB, origin *objectOrigin, groupBytes int64) *cluster {
	t.Setenv("GOMEMLIMIT", fmt.Sprint(advisedLimit(groupBytes)))
	c, options := &cluster{}, fmt.Sprintf("%d,chunk=%d,ttl=1h", groupBytes, chunkFor(origin.size))
	for i := range objectMembers {
		args := []string{"--gossip", "127.0.0.1:0", "--origin", origin.url + "/{key}"}
		if i > 0 {
			args = append(args, "--join", c.members[0].gossip)
		}
		c.members = append(c.members, startMemberWith(t, options, args...))
	}
	c.awaitRing(t)
	return c
}

// urls returns, for each member, what precedes a key.
func (c *cluster) urls() (urls []string) {
	for _, m := range c.members {
		urls = append(urls, "http://"+m.listen+"/_gocache/"+remoteGroup+"/")
	}
	return urls
}

// nginxConfig takes the port, the origin, and more directives. Paths are below the prefix.
const nginxConfig = `daemon off; worker_processes auto; pid pid; error_log stderr error;
events {}
http {
	access_log off; sendfile on; tcp_nopush on;
	client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
	proxy_cache_path cache keys_zone=objects:8m inactive=1h use_temp_path=off;
	upstream origin { server %[2]s; keepalive 16; }
	server {
		listen 127.0.0.1:%[1]s;
		location / {
			%[3]s
			proxy_cache objects; proxy_cache_valid 200 206 1h; proxy_cache_lock on;
			proxy_http_version 1.1; proxy_set_header Connection "";
			proxy_pass http://origin;
		}
	}
}`

// sliceDirectives take the length of a slice.
const sliceDirectives = "slice %d; proxy_cache_key $uri$slice_range; proxy_set_header Range $slice_range;"

// startNginx starts nginx for large objects, and returns what precedes a key.
func startNginx(b *testing.B, origin *objectOrigin) string {
	address, _ := startNginxWith(b, origin.url[len("http://"):], fmt.Sprintf(sliceDirectives, chunkFor(origin.size)))
	return "http://" + address + "/"
}

// startNginxWith starts nginx with a cache in memory. The pid is that of its master process.
func startNginxWith(b *testing.B, origin, directives string) (address string, pid int) {
	program := testenv.Program(b, nginx, nginx)
	dir, err := os.MkdirTemp("/dev/shm", "p2pcache-bench-") //nolint:usetesting // it must be in memory
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil { // the workers may run as another user
		b.Fatal(err)
	}
	address, pid, err = startServer(program, func(port string) []string {
		config := fmt.Appendf(nil, nginxConfig, port, origin, directives)
		if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), config, 0o600); err != nil {
			b.Fatal(err)
		}
		return []string{"-p", dir, "-c", "nginx.conf", "-e", "stderr"}
	})
	if err != nil {
		b.Fatal(err)
	}
	master := started[len(started)-1]
	b.Cleanup(func() { // SIGKILL would leave the workers running
		_ = master.Process.Signal(syscall.SIGTERM)
		_ = master.Wait()
	})
	return address, pid
}

// TestObjects downloads an object from three processes. With -object 2048, the groups have 1 GiB
// and 256 MiB.
//
// The object is cold, and has 64 MiB without -object. Each process has the GOMEMLIMIT that the
// manual advises. The test compares checksums, and checks these cases:
//
//   - If 20 clients begin together, the origin sends the object once.
//   - Members stay within their memory, also if their groups cannot hold the object.
//   - If another member is killed during a download, the download has no error.
//   - If the object is replaced, a client gets bytes of one version only. Its download may be cut.
//   - A small range of an object of 10 GB loads one chunk.
//
// For an object of 2 GiB:
//
//	TEST_TIER=long go -C scripts test ./bench -run TestObjects -v -object 2048
func TestObjects(t *testing.T) {
	testenv.Long(t)
	if testing.Short() {
		t.Skip("starts clusters")
	}
	if *binFlag == "" {
		*binFlag = t.TempDir()
		defer func() { *binFlag = "" }()
		build := exec.Command("go", "build", "-o", *binFlag, "./cmd/p2pcache")
		build.Dir = "../.."
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("go build: %v\n%s", err, out)
		}
	}
	size := objectBytes(true)
	for _, c := range []struct {
		name             string
		size, groupBytes int64
		test             func(*testing.T, *objectOrigin, *cluster, int64)
	}{
		{"the origin sends each byte once", size, size / 2, testEachByteOnce},
		{"members that cannot hold it stay within their memory", size, size / 8, testManyDownloads},
		{"the death of another member costs no error", size, size / 2, testDeath},
		{"a download of a replaced object has one version", size, size, testReplacement}, // room for both versions
		{"a cold range loads one chunk", 10e9, sizedGroup, testColdRange},
	} {
		t.Run(c.name, func(t *testing.T) {
			origin, before := startObjectOrigin(t, c.size), started // other tests share those servers
			started = nil
			t.Cleanup(func() { stopSystems(); started = before })
			c.test(t, origin, startObjectCluster(t, origin, c.groupBytes), c.groupBytes)
		})
	}
}

func testManyDownloads(t *testing.T, origin *objectOrigin, c *cluster, groupBytes int64) {
	var clients errgroup.Group
	for i := range downloadClients {
		clients.Go(func() error { return origin.verify(c.urls()[i%objectMembers]+"object", io.Discard) })
	}
	if err := clients.Wait(); err != nil {
		t.Error(err)
	}
	t.Logf("the origin has sent the object %.3f times", float64(origin.sent.Load())/float64(origin.size))
	allowed := advisedLimit(groupBytes) * 11 / 10 // the advised limit of a container
	for _, m := range c.members {
		peak := peakBytes(t, m.pid)
		if t.Logf("a member took up to %d MiB of %d", peak>>20, allowed>>20); peak > allowed {
			t.Error("that is more than the manual advises")
		}
	}
}

func peakBytes(t *testing.T, pid int) int64 {
	p, err := procfs.NewProc(pid)
	if err != nil {
		t.Fatal(err)
	}
	status, err := p.NewStatus()
	if err != nil {
		t.Fatal(err)
	}
	return int64(status.VmHWM)
}

func testEachByteOnce(t *testing.T, origin *objectOrigin, c *cluster, groupBytes int64) {
	testManyDownloads(t, origin, c, groupBytes)
	// A second reply with the first byte has shown the version.
	if sent := origin.sent.Load(); sent != origin.size+1 {
		t.Errorf("the origin has sent %d bytes, want %d", sent, origin.size+1)
	}
}

// trigger is a writer that calls a function once, when it has got some bytes.
type trigger struct {
	after int64
	call  func()
}

func (w *trigger) Write(b []byte) (int, error) {
	if w.after > 0 && w.after <= int64(len(b)) {
		w.call()
	}
	w.after -= int64(len(b))
	return len(b), nil
}

func testDeath(t *testing.T, origin *objectOrigin, c *cluster, _ int64) {
	kill := &trigger{origin.size / 4, func() {
		if err := syscall.Kill(c.members[2].pid, syscall.SIGKILL); err != nil {
			t.Error(err)
		}
	}}
	var clients errgroup.Group
	clients.Go(func() error { return origin.verify(c.urls()[0]+"object", kill) })
	clients.Go(func() error { return origin.verify(c.urls()[1]+"object", io.Discard) })
	if err := clients.Wait(); err != nil {
		t.Error(err)
	}
}

// testReplacement replaces a cold object, whose download must be cut, and then a cached one.
func testReplacement(t *testing.T, origin *objectOrigin, c *cluster, _ int64) {
	url, sum := c.urls()[0]+"object", crc32.New(castagnoli)
	curl := exec.CommandContext(t.Context(), testenv.Program(t, "curl", "curl"), "-q", "-sf", "--noproxy", "*", url)
	var got counter
	curl.Stdout = io.MultiWriter(sum, &got, &trigger{origin.size / 4, func() { origin.version.Store(1) }})
	const partialFile = 18 // curl's exit code
	if err := curl.Run(); curl.ProcessState.ExitCode() != partialFile {
		t.Errorf("curl has got %d bytes, and ended with %v; want exit code %d", got, err, partialFile)
	}
	if sum.Sum32() != origin.versions[0].checksum(int64(got)) {
		t.Errorf("the %d bytes that curl has got are not all of the first version", got)
	}
	if err := origin.verify(url, io.Discard); err != nil {
		t.Fatalf("the next download: %v", err)
	}
	if err := origin.verify(url, &trigger{origin.size / 4, func() { origin.version.Store(0) }}); err != nil {
		t.Errorf("the download of the cached version: %v", err)
	}
}

type counter int64

func (c *counter) Write(b []byte) (int, error) {
	*c += counter(len(b))
	return len(b), nil
}

func testColdRange(t *testing.T, origin *objectOrigin, c *cluster, _ int64) {
	// The Info costs two replies with the object's first byte.
	if _, loaded := origin.getColdRange(t, c.urls()[0]+"object"); loaded != objectChunk+2 {
		t.Errorf("the origin has sent %d bytes, want %d", loaded, objectChunk+2)
	}
}
