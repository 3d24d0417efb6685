package s3test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	startTimeout = time.Minute
	// startTries allows for another process that takes a port before SeaweedFS listens on it.
	startTries = 3

	identities = `{"identities": [{"name": "test", "actions": ["Admin", "Read", "Write", "List"],
		"credentials": [{"accessKey": "` + AccessKey + `", "secretKey": "` + SecretKey + `"}]}]}`
)

var errExited = errors.New("it has exited")

func startSeaweedFS(t testing.TB, program string) *Server {
	t.Helper()
	for try := 1; ; try++ {
		s, err := trySeaweedFS(t, program)
		if err == nil {
			return s
		}
		if try == startTries || !errors.Is(err, errExited) {
			t.Fatalf("starting SeaweedFS: %v", err)
		}
	}
}

func trySeaweedFS(t testing.TB, program string) (*Server, error) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "s3.json"), []byte(identities), 0o600); err != nil {
		return nil, err
	}
	ports, endpoint, err := portFlags()
	if err != nil {
		return nil, err
	}
	// The paths are relative, because that of a Unix socket must be short.
	cmd := exec.Command(program, append([]string{
		"-logtostderr", "server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none", "-dir=.",
		"-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock",
		"-s3", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-s3.port.iceberg=0",
	}, ports...)...)
	var log bytes.Buffer
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &log, &log
	cmd.Env = []string{"HOME=" + dir, "TMPDIR=" + dir, "AWS_EC2_METADATA_DISABLED=true"}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	exited := make(chan struct{})
	go func() { _ = cmd.Wait(); close(exited) }()
	stop := func() { _ = cmd.Process.Kill(); <-exited }
	t.Cleanup(func() { stop(); removeSockets(ports) })
	s := &Server{Endpoint: endpoint, t: t}
	if err := s.createBucket(exited); err != nil {
		stop()
		return nil, fmt.Errorf("%w\n%s", err, &log)
	}
	return s, nil
}

// portFlags returns the flags that give each part of SeaweedFS a free port, and the URL of S3.
func portFlags() (flags []string, endpoint string, err error) {
	for _, part := range []string{"master", "volume", "filer", "s3"} {
		for _, flag := range []string{".port.grpc", ".port"} {
			l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			if err != nil {
				return nil, "", err
			}
			defer l.Close() // only at the end, so that the ports differ
			_, port, _ := net.SplitHostPort(l.Addr().String())
			flags = append(flags, "-"+part+flag+"="+port)
			endpoint = "http://" + l.Addr().String()
		}
	}
	return flags, endpoint, nil
}

// removeSockets removes the Unix sockets that SeaweedFS creates for the gRPC ports among flags. No
// flag moves them out of /tmp.
func removeSockets(flags []string) {
	for _, flag := range flags {
		if part, port, ok := strings.Cut(flag, ".port.grpc="); ok {
			_ = os.Remove("/tmp/seaweedfs" + part + "-grpc-" + port + ".sock")
		}
	}
}

// createBucket creates Bucket as soon as the server answers.
func (s *Server) createBucket(exited <-chan struct{}) error {
	deadline := time.Now().Add(startTimeout)
	for {
		err := s.do(http.MethodPut, Bucket, nil, nil)
		if err == nil || time.Now().After(deadline) {
			return err
		}
		select {
		case <-exited:
			return errExited
		case <-time.After(50 * time.Millisecond):
		}
	}
}
