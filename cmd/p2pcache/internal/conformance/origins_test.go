//go:build linux

package conformance_test

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// origins start an empty origin, which ends with the test.
var origins = map[string]func(*testing.T) *origin{
	"folder": startFolder, "nginx": startNginx, "apache": startApache, "rclone": startRclone, "seaweedfs": startSeaweedFS,
}

func chosenOrigins(t *testing.T) []string {
	all := slices.Sorted(maps.Keys(origins))
	if *originsFlag == "all" {
		return all
	}
	chosen := strings.Split(*originsFlag, ",")
	for _, name := range chosen {
		if origins[name] == nil {
			t.Fatalf("unknown origin %q: choose from %s", name, strings.Join(all, ", "))
		}
	}
	return chosen
}

type origin struct {
	spec  string   // for --origin
	env   []string // of the members
	store store
	relay *relay // has no traffic if the origin is a folder
}

// A store is where a server has its objects. It replaces them atomically.
type store interface {
	put(key string, data []byte, modified time.Time) error
	remove(key string) error
}

func (o *origin) put(t *testing.T, key string, data []byte, modified time.Time) {
	o.relay.pause(key, func() {
		if err := o.store.put(key, data, modified); err != nil {
			t.Error(err)
		}
	})
}

func (o *origin) remove(t *testing.T, key string) {
	if err := o.store.remove(key); err != nil {
		t.Error(err)
	}
}

func (o *origin) requests(key string) int { return int(o.relay.object(key).requests.Load()) }

// A folder has the objects as files in the folder s3test.Bucket, and a server's own files beside it.
type folder string

func newFolder(t *testing.T) folder {
	f := folder(t.TempDir())
	// If root starts Apache, it reads the files as nobody.
	err := os.Mkdir(f.objects(), 0o755)
	for _, dir := range []string{filepath.Dir(string(f)), string(f), f.objects()} {
		err = errors.Join(err, os.Chmod(dir, 0o755))
	}
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func (f folder) objects() string { return filepath.Join(string(f), s3test.Bucket) }

func (f folder) put(key string, data []byte, modified time.Time) error {
	next := filepath.Join(string(f), key)
	return errors.Join(
		os.WriteFile(next, data, 0o644), os.Chmod(next, 0o644), os.Chtimes(next, modified, modified),
		os.Rename(next, filepath.Join(f.objects(), key)),
	)
}

func (f folder) remove(key string) error { return os.Remove(filepath.Join(f.objects(), key)) }

// configure writes a server's configuration, and returns its path.
func (f folder) configure(t *testing.T, text string) string {
	path := filepath.Join(string(f), "server.conf")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// serve runs a server in the folder until the test ends, and returns a relay to its address.
func (f folder) serve(t *testing.T, addr, program string, args ...string) *relay {
	start(t, string(f), nil, program, args...).await(t, "listen", func() bool {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
	return startRelay(t, addr)
}

func startFolder(t *testing.T) *origin {
	f := newFolder(t)
	return &origin{spec: "file:" + f.objects(), store: f, relay: &relay{}}
}

// Each server runs as one process, so that it leaves no workers behind when it is killed.

const nginxConfig = `daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {}
http {
	access_log off;
	sendfile on;
	client_body_temp_path temp;
	fastcgi_temp_path temp;
	proxy_temp_path temp;
	scgi_temp_path temp;
	uwsgi_temp_path temp;
	server {
		listen %s;
		root %q;
	}
}
`

func startNginx(t *testing.T) *origin {
	program, f, addr := testenv.Program(t, "nginx", "nginx-light"), newFolder(t), freeAddress(t)
	config := f.configure(t, fmt.Sprintf(nginxConfig, addr, f.objects()))
	return httpOrigin(f, f.serve(t, addr, program, "-p", string(f), "-c", config))
}

const apacheConfig = `LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
ServerName localhost
User #65534
Group #65534
PidFile apache.pid
DefaultRuntimeDir .
ErrorLog output
Listen %s
DocumentRoot %q
`

func startApache(t *testing.T) *origin {
	program, f, addr := testenv.Program(t, "apache2", "apache2-bin"), newFolder(t), freeAddress(t)
	config := f.configure(t, fmt.Sprintf(apacheConfig, addr, f.objects()))
	return httpOrigin(f, f.serve(t, addr, program, "-X", "-d", string(f), "-f", config))
}

func httpOrigin(s store, r *relay) *origin {
	return &origin{spec: r.url + "/{key}", store: s, relay: r}
}

func startRclone(t *testing.T) *origin {
	program, f, addr := testenv.Program(t, "rclone", "rclone, from 1.65 on"), newFolder(t), freeAddress(t)
	// By default, rclone would not see a change of the folder for five minutes.
	return s3Origin(f, f.serve(t, addr, program, "serve", "s3", ".", "--addr", addr, "--dir-cache-time", "0s",
		"--auth-key", s3test.AccessKey+","+s3test.SecretKey))
}

func startSeaweedFS(t *testing.T) *origin {
	if os.Getenv("TEST_SEAWEEDFS") == "" {
		testenv.Missing(t, "SeaweedFS: set TEST_SEAWEEDFS to the path of weed")
	}
	server := s3test.Start(t)
	return s3Origin(bucket{server}, startRelay(t, strings.TrimPrefix(server.Endpoint, "http://")))
}

func s3Origin(s store, r *relay) *origin {
	return &origin{spec: "s3://" + s3test.Bucket, env: s3test.Env(r.url), store: s, relay: r}
}

// A bucket has its objects in an S3 server, which sets their times and reports its own errors.
type bucket struct{ *s3test.Server }

func (b bucket) put(key string, data []byte, _ time.Time) error {
	b.Put(key, data, nil)
	return nil
}

func (b bucket) remove(key string) error {
	b.Delete(key)
	return nil
}
