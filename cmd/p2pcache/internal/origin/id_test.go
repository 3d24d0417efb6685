package origin_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
)

func idOf(t *testing.T, c origin.Config) string {
	t.Helper()
	from, err := origin.New(c, zerolog.Nop())
	if err != nil {
		t.Fatalf("%+v: %v", c, err)
	}
	return from.ID("g")
}

func specs(all ...string) (configs []origin.Config) {
	for _, spec := range all {
		configs = append(configs, origin.Config{Spec: spec})
	}
	return configs
}

// wantIDs requires that the configurations of one origin have the same ID, which no other has.
func wantIDs(t *testing.T, origins ...[]origin.Config) {
	t.Helper()
	seen := map[string]bool{"": true}
	for _, same := range origins {
		id := idOf(t, same[0])
		if seen[id] {
			t.Errorf("%+v has the ID of another origin, %q", same[0], id)
		}
		seen[id] = true
		for _, c := range same[1:] {
			if got := idOf(t, c); got != id {
				t.Errorf("%+v has the ID %q, want %q", c, got, id)
			}
		}
	}
}

func TestServiceIDIgnoresCredentialsAndSpelling(t *testing.T) {
	const url = "http://h/g/{key}"
	t.Setenv("P2P_TEST_TOKEN", "t0ken")
	fields := func(name, value string) origin.Config {
		return origin.Config{Spec: url, Headers: map[string]string{name: value}}
	}
	filled := func(spec, name, content string) origin.Config {
		return origin.Config{Spec: spec, Variables: variables.Used{name: content}}
	}
	wantIDs(t,
		append(specs(url, " http://H.:80/{group}/{key}?", "http://u:p%40@h/%67/{key}", url+"?token=1", url+"?api_key=2&accessToken=3",
			url+"?key=4", url+"?sv=1&se=2030&sp=r&sig=5", url+"?X-Amz-Date=1&X-Amz-Signature=6", url+"?user=u&password=p"),
			fields("Authorization", "Basic 1"), fields("x-api-key", "2"), fields("Cookie", "a=3"), fields("User-Agent", "4"),
			fields("X-Door", "${P2P_TEST_TOKEN}"), filled(url+"?t=1", "API_TOKEN", "1"),
			origin.Config{Spec: url, Timeout: 1, Retries: 3, Proxy: origin.NoProxy, NotFound: []int{403}, Heuristic: 1}),
		specs("http://other/g/{key}"), specs("http://h:81/g/{key}"), specs("https://h/g/{key}", "https://h:443/g/{key}"),
		specs("http://h/G/{key}"), specs(url+".json"), specs("http://h/a%2fb/{key}", "http://h/a%2Fb/{key}"), specs("http://h/a/b/{key}"),
		specs("http://h/é b/{key}", "http://h/%c3%a9%20b/{key}"), specs("http://[::1]/{key}", "http://[0:0::1]:80/{key}"),
		specs(url+"?db=1&v=2", url+"?v=2&token=t&db=1"), specs(url+"?db=2&v=2"), specs(url+"?user=a"), specs(url+"?user=b"),
		specs(url+"?author=a"), specs(url+"?partition_key=a"), specs(url+"?sp=a"),
		specs("http://h?key={key}", "http://h/?key={key}"), specs("http://h/?key=a{key}"),
		[]origin.Config{filled("http://h/1/{key}", "API_TOKEN", "1"), filled("http://h/2/{key}", "API_TOKEN", "2")},
		[]origin.Config{filled("http://h/1/{key}", "STAGE", "1")}, []origin.Config{filled("http://a/{key}", "SECRET", "http://a/{key}")},
		[]origin.Config{fields("Host", "a"), fields("host", "a")}, []origin.Config{fields("Host", "b")}, []origin.Config{fields("X-Tenant", "a")},
		[]origin.Config{{Spec: url, Slashes: origin.KeepSlashes}}, specs("none"), specs("demo"),
	)
}

func TestABucketKeepsItsIDHoweverItIsReached(t *testing.T) {
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	t.Setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
	const spec = "s3://b/g"
	wantIDs(t,
		append(specs(spec, "s3://b/{group}/", "s3://b/g/{key}"), origin.Config{Spec: spec, Region: "eu-west-1", PathStyle: new(true)},
			origin.Config{Spec: spec, Endpoint: "https://s3.eu-west-1.amazonaws.com"}),
		specs("s3://c/g"), specs("s3://b"), specs("s3://b/g/{key}.jpg"), []origin.Config{{Spec: spec, Region: "cn-north-1"}},
		[]origin.Config{{Spec: spec, Endpoint: "http://store"}, {Spec: spec, Endpoint: "http://STORE:80/", PathStyle: new(false)}},
		[]origin.Config{{Spec: spec, Endpoint: "http://store:9000"}},
	)
}

func TestADirectoryKeepsItsIDUnderAnyPath(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	if err := os.Mkdir("g", 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("g", "link"); err != nil {
		t.Skip(err)
	}
	wantIDs(t, specs("file:g", "file:./{group}/", "file:link", "file:"+filepath.Join(dir, "g")), specs("file:.", "file:"+dir))
}

// Stored snapshots have hashes of these.
func TestIDsKeepTheirForm(t *testing.T) {
	for want, c := range map[string]origin.Config{
		"none": {Spec: "none"},
		"https://h:443/g/{key}?a=1 keep\nx-tenant: b": {
			Spec: "https://u:p@h/{group}/{key}?a=1", Slashes: origin.KeepSlashes, Headers: map[string]string{"X-Tenant": "b"},
		},
		"s3://b/p/{key} at http://store:9000": {Spec: "s3://b/p", Endpoint: "http://store:9000"},
	} {
		if got := idOf(t, c); got != want {
			t.Errorf("the ID is %q, want %q", got, want)
		}
	}
}
