package origin_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/node"
)

// wantFailure requires an error with a text. It must not be "not found", or have credentials.
func wantFailure(t *testing.T, load node.Loader, key, text string) {
	t.Helper()
	_, err := load(t.Context(), key)
	if err == nil || errors.Is(err, node.ErrNotFound) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want a failure with %q", err, text)
	}
	if strings.Contains(err.Error(), s3test.AccessKey) || strings.Contains(err.Error(), s3test.SecretKey) {
		t.Errorf("the error has credentials: %v", err)
	}
}

func wantData(t *testing.T, load node.Loader, key, data string) {
	t.Helper()
	if v, err := load(t.Context(), key); err != nil || string(v.Data) != data {
		t.Errorf("key %q: got %q, %v; want %q", key, v.Data, err, data)
	}
}

// awsFile makes a variable name a file with the given text.
func awsFile(t *testing.T, variable, text string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "aws")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv(variable, path)
}

func TestAnS3Server(t *testing.T) {
	server := s3test.Start(t)
	s3test.Setenv(t, server.Endpoint)
	const bucket = "s3://" + s3test.Bucket
	for _, key := range []string{"secret", "public2/k", "public/k", "a b%/g/k.png"} {
		server.Put(key, []byte(key), nil)
	}
	t.Run("has the keys below a prefix", func(t *testing.T) {
		load := configured(t, origin.Config{Spec: bucket + "/public", Headers: map[string]string{"X-Team": "a"}})
		for _, key := range []string{"k", "dir/sub/k", "a b+c", "50%", "x%2Fy", "q?x=1&y#z", "ü/日本", "a=b:c@d,e;f'(*)!$~"} {
			server.Put("public/"+key, []byte(key), nil)
			wantData(t, load, key, key)
		}
		wantData(t, configured(t, origin.Config{Spec: bucket + "/a b%/{group}/{key}.png"}), "k", "a b%/g/k.png")
	})
	t.Run("gives nothing outside the prefix", func(t *testing.T) {
		for spec, keys := range map[string][]string{
			bucket + "/public": {"missing", "../secret", "x/../../secret", "%2e%2e/secret", `..\secret`, "/secret", "2/k", ""},
			bucket:             {"", "/", `\`, "?list-type=2", ".", "../" + s3test.Bucket + "/secret"},
		} {
			load := configured(t, origin.Config{Spec: spec})
			for _, key := range keys {
				if v, err := load(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
					t.Errorf("%s, key %q: got %q, %v; want not found", spec, key, v.Data, err)
				}
			}
		}
	})
	t.Run("passes on a range", func(t *testing.T) {
		header := http.Header{"Range": {"bytes=1-3"}, "If-None-Match": {`"other"`}}
		if status, body, err := origin.Ask(t.Context(), origin.Config{Spec: bucket}, "secret", header); status != 206 || body != "ecr" {
			t.Errorf("got %d %q, %v; want 206 and three bytes", status, body, err)
		}
	})
	t.Run("does not find a deleted object", func(t *testing.T) {
		server.Put("deleted", []byte("x"), nil)
		server.Delete("deleted")
		if _, err := configured(t, origin.Config{Spec: bucket})(t.Context(), "deleted"); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %v, want not found", err)
		}
	})
	t.Run("has objects", func(t *testing.T) { testObjectsOfABucket(t, server) })
	t.Run("says that a bucket is missing", func(t *testing.T) {
		wantFailure(t, configured(t, origin.Config{Spec: "s3://no-such-bucket"}), "k", "404 NoSuchBucket")
	})
	for variable, code := range map[string]string{"AWS_SECRET_ACCESS_KEY": "SignatureDoesNotMatch", "AWS_ACCESS_KEY_ID": "InvalidAccessKeyId"} {
		t.Run("refuses a wrong "+variable, func(t *testing.T) {
			t.Setenv(variable, "wrong")
			wantFailure(t, configured(t, origin.Config{Spec: bucket, NotFound: []int{403, 404}}), "secret", "403 "+code)
		})
	}
	t.Run("refuses a request without credentials", func(t *testing.T) {
		withoutKeys(t)
		wantFailure(t, configured(t, origin.Config{Spec: bucket}), "secret", "403 AccessDenied to a request without credentials")
	})
	t.Run("accepts the keys of a profile", func(t *testing.T) {
		withoutKeys(t)
		awsFile(t, "AWS_SHARED_CREDENTIALS_FILE", "[p]\naws_access_key_id="+s3test.AccessKey+"\naws_secret_access_key="+s3test.SecretKey)
		t.Setenv("AWS_PROFILE", "p")
		wantData(t, configured(t, origin.Config{Spec: bucket}), "secret", "secret")
	})
}

// This test only builds URLs, and sends no request.
func TestTheURLOfAnObject(t *testing.T) {
	for _, c := range []struct {
		config          origin.Config
		env, file, want string
	}{
		{config: origin.Config{Spec: "s3://bkt"}, env: "AWS_REGION=", want: "https://bkt.s3.us-east-1.amazonaws.com/a/k"},
		{config: origin.Config{Spec: "s3://bkt/p/"}, env: "AWS_REGION=eu-west-1", want: "https://bkt.s3.eu-west-1.amazonaws.com/p/a/k"},
		{config: origin.Config{Spec: "s3://b.c/{group}", Region: "cn-north-1"}, want: "https://s3.cn-north-1.amazonaws.com.cn/b.c/g/a/k"},
		{config: origin.Config{Spec: "s3://bkt", Region: "eusc-de-east-1"}, want: "https://bkt.s3.eusc-de-east-1.amazonaws.eu/a/k"},
		{config: origin.Config{Spec: "s3://bkt", Region: "us-iso-east-1"}, want: "https://bkt.s3.us-iso-east-1.c2s.ic.gov/a/k"},
		{config: origin.Config{Spec: "s3://b--use1-az4--x-s3"}, want: "https://b--use1-az4--x-s3.s3express-use1-az4.us-east-1.amazonaws.com/a/k"},
		{config: origin.Config{Spec: "s3://bkt"}, env: "AWS_USE_FIPS_ENDPOINT=true", want: "https://bkt.s3-fips.us-east-1.amazonaws.com/a/k"},
		{config: origin.Config{Spec: "s3://B_1", Endpoint: "http://h_1/x%20y//"}, env: "AWS_USE_FIPS_ENDPOINT=true", want: "http://h_1/x%20y/B_1/a/k"},
		{config: origin.Config{Spec: "s3://b", Endpoint: "http://[::1]:1"}, want: "http://[::1]:1/b/a/k"},
		{config: origin.Config{Spec: "s3://b.c", Endpoint: "https://h", PathStyle: new(false)}, want: "https://b.c.h/a/k"},
		{config: origin.Config{Spec: "s3://b", PathStyle: new(true)}, want: "https://s3.us-east-1.amazonaws.com/b/a/k"},
		{config: origin.Config{Spec: "s3://b", Endpoint: "http://h:1/"}, env: "AWS_ENDPOINT_URL_S3=http://s3", want: "http://h:1/b/a/k"},
		{config: origin.Config{Spec: "s3://b", Endpoint: "${STORE}", PathStyle: new(false)}, env: "STORE=https://h", want: "https://b.h/a/k"},
		{config: origin.Config{Spec: "s3://b"}, env: "AWS_ENDPOINT_URL=http://all AWS_ENDPOINT_URL_S3=http://s3", want: "http://s3/b/a/k"},
		{config: origin.Config{Spec: "s3://b"}, env: "AWS_ENDPOINT_URL=http://all", file: "endpoint_url=http://file", want: "http://all/b/a/k"},
		{config: origin.Config{Spec: "s3://b"}, file: "endpoint_url=http://file", want: "http://file/b/a/k"},
	} {
		s3test.Setenv(t, "")
		awsFile(t, "AWS_CONFIG_FILE", "[default]\n"+c.file)
		for variable := range strings.FieldsSeq(c.env) {
			name, value, _ := strings.Cut(variable, "=")
			t.Setenv(name, value)
		}
		if got, err := origin.URLOf(c.config, "g", "a/k"); got != c.want {
			t.Errorf("%+v: got %q, %v; want %q", c, got, err, c.want)
		}
	}
}

func TestWrongOptionsOfABucketAreRefused(t *testing.T) {
	s3test.Setenv(t, "")
	t.Setenv("EMPTY", "")
	for _, c := range []struct {
		config origin.Config
		want   string
	}{
		{origin.Config{Spec: "s3://"}, "invalid bucket name"},
		{origin.Config{Spec: "s3://{group}/p"}, "invalid bucket name"},
		{origin.Config{Spec: "s3://id:hunter2@b/p"}, "without credentials"},
		{origin.Config{Spec: "s3://b/p/../q"}, "segment"},
		{origin.Config{Spec: "s3://b//p"}, "must not begin with a slash"},
		{origin.Config{Spec: "s3://b/{name}"}, "unknown placeholder"},
		{origin.Config{Spec: "s3://b?region=x"}, "invalid bucket name"},
		{origin.Config{Spec: "s3://b/p?region=x"}, "query"},
		{origin.Config{Spec: "s3://b", Region: "h/x"}, "region"},
		{origin.Config{Spec: "s3://b", Endpoint: "h:9000"}, "endpoint must be"},
		{origin.Config{Spec: "s3://b", Endpoint: "http://id:hunter2@h"}, "endpoint must be"},
		{origin.Config{Spec: "s3://b", Endpoint: "${EMPTY}"}, "empty"},
		{origin.Config{Spec: "s3://b", Endpoint: "http://127.0.0.1", PathStyle: new(false)}, "host name"},
		{origin.Config{Spec: "s3://bkt", Region: "a_b"}, "region"},
		{origin.Config{Spec: "s3://no-zone--x-s3"}, "cannot resolve the bucket's endpoint"},
		{origin.Config{Spec: "s3://b", Slashes: origin.EncodeSlashes}, "not supported for S3"},
		{origin.Config{Spec: "s3://b", Headers: map[string]string{"authorization": "hunter2"}}, "Authorization"},
		{origin.Config{Spec: "http://h/{key}", Region: "eu-west-1"}, "only for S3 origins"},
	} {
		_, err := origin.New(c.config, zerolog.Nop())
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: got %v, want %q and no password", c.config, err, c.want)
		}
	}
	if got, err := origin.URLOf(origin.Config{Spec: "s3://b/{group}"}, "a/b", "k"); err == nil {
		t.Errorf("the group a/b gets %q, which belongs to the group a", got)
	}
}
