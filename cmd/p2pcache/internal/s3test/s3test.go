// Package s3test runs an S3 server on loopback for tests.
//
// The server is SeaweedFS if the environment variable TEST_SEAWEEDFS names its program, weed.
// ".ci/run race" sets it. Otherwise the server is a fake in the process. Both verify signatures,
// and answer ranged and conditional requests.
package s3test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/smithy-go/encoding/httpbinding"
)

// The only bucket of a Server, and the credentials that it accepts.
const (
	Bucket    = "test-bucket"
	Region    = "us-east-1"
	AccessKey = "test-access-key"
	SecretKey = "test-secret-key"
)

// requestTimeout limits each request of this package.
const requestTimeout = 30 * time.Second

// Server is an S3 server that takes the bucket from the path.
type Server struct {
	Endpoint string // http://127.0.0.1:PORT

	t testing.TB
}

// Start starts a server with an empty Bucket, and stops it at the end of the test. SeaweedFS
// delays the first Put until 15 s after its start, so subtests should share a server.
func Start(t testing.TB) *Server {
	t.Helper()
	if program := os.Getenv("TEST_SEAWEEDFS"); program != "" {
		return startSeaweedFS(t, program)
	}
	return startFake(t)
}

// Put stores an object in Bucket. header may be nil, or have fields such as Content-Type.
func (s *Server) Put(key string, data []byte, header http.Header) {
	s.t.Helper()
	if err := s.do(http.MethodPut, Bucket+"/"+key, data, header); err != nil {
		s.t.Errorf("storing %q: %v", key, err)
	}
}

// Delete removes an object from Bucket.
func (s *Server) Delete(key string) {
	s.t.Helper()
	if err := s.do(http.MethodDelete, Bucket+"/"+key, nil, nil); err != nil {
		s.t.Errorf("deleting %q: %v", key, err)
	}
}

// Env returns the variables, as NAME=VALUE, that make a process use the server at endpoint with the
// credentials of this package. They override the AWS settings of the machine, so that the process
// asks no other address.
func Env(endpoint string) []string {
	return []string{
		"AWS_ENDPOINT_URL=" + endpoint, "AWS_REGION=" + Region, "AWS_ACCESS_KEY_ID=" + AccessKey, "AWS_SECRET_ACCESS_KEY=" + SecretKey,
		"AWS_EC2_METADATA_DISABLED=true", "AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
		"AWS_ENDPOINT_URL_S3=", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=", "AWS_DEFAULT_REGION=", "AWS_PROFILE=", "AWS_DEFAULT_PROFILE=",
		"AWS_ACCESS_KEY=", "AWS_SECRET_KEY=", "AWS_SESSION_TOKEN=", "AWS_WEB_IDENTITY_TOKEN_FILE=", "AWS_CA_BUNDLE=",
		"AWS_CONTAINER_CREDENTIALS_FULL_URI=", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=",
		"AWS_USE_FIPS_ENDPOINT=", "AWS_USE_DUALSTACK_ENDPOINT=", "AWS_S3_DISABLE_EXPRESS_SESSION_AUTH=", "AWS_DISABLE_CLOCK_SKEW_CORRECTION=",
	}
}

// Setenv sets the variables of Env for the rest of a test, which cannot be parallel.
func Setenv(t testing.TB, endpoint string) {
	t.Helper()
	for _, variable := range Env(endpoint) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
}

// do sends a signed request, and returns an error unless it succeeds.
func (s *Server) do(method, path string, data []byte, header http.Header) error {
	r, err := http.NewRequest(method, s.Endpoint+"/"+httpbinding.EscapePath(path, false), bytes.NewReader(data))
	if err != nil {
		return err
	}
	maps.Copy(r.Header, header)
	hash := fmt.Sprintf("%x", sha256.Sum256(data))
	r.Header.Set("X-Amz-Content-Sha256", hash)
	signer := v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })
	credentials := aws.Credentials{AccessKeyID: AccessKey, SecretAccessKey: SecretKey}
	if err := signer.SignHTTP(r.Context(), credentials, r, hash, "s3", Region, time.Now()); err != nil {
		return err
	}
	reply, err := (&http.Client{Timeout: requestTimeout}).Do(r)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if reply.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s: %s", reply.Status, body)
	}
	return err
}
