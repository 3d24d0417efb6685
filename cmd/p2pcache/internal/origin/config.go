package origin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
)

// Defaults of Config.
const (
	DefaultRetries         = 1
	DefaultS3Retries       = 3 // S3 fails some requests in normal operation, and expects retries
	DefaultRetryBudget     = 0.1
	DefaultRevalidateBytes = 8 << 20
)

// MaxRetries is the largest Config.Retries.
const MaxRetries = 10

// Config says where values come from and how an HTTP service is asked for them. Compare Configs
// with reflect.DeepEqual.
type Config struct {
	// Spec names the origin, in one of the forms of Specs.
	Spec string

	// Written is Spec before its variables were filled in, and Variables are their contents, which
	// may be secret. Both may be empty if Spec had none.
	Written   string
	Variables variables.Used

	// Headers are sent with each request. Values may contain environment variables as ${NAME}.
	Headers map[string]string

	// Timeout limits the time of one request. If zero, only the group's load-timeout applies.
	Timeout time.Duration

	// Retries is how often a request is repeated if it did not reach the service, or the service
	// was too busy. If zero, DefaultRetries or DefaultS3Retries. If negative, requests are never
	// repeated.
	Retries int

	// RetryBudget is how many retries each request earns, for all keys of a group together. So if
	// all requests fail, retries add at most this part to the load of the service. If zero,
	// DefaultRetryBudget.
	RetryBudget float64

	// RevalidateBytes limits the memory in which each group keeps the ETag and Last-Modified of
	// values. With them, the service can confirm that an expired value is still current. If zero,
	// DefaultRevalidateBytes. If negative, expired values are always loaded again.
	RevalidateBytes int64

	// Heuristic is the part of the time since a value was changed for which it counts as fresh, if
	// the reply has a Last-Modified and no lifetime. If zero, such a value gets the group's TTL.
	Heuristic float64

	// Proxy is the URL of a proxy for the requests, or NoProxy. It may contain environment
	// variables as ${NAME}. If empty, the variables HTTP_PROXY, HTTPS_PROXY and NO_PROXY choose
	// one.
	Proxy string

	// RedirectHosts are the hosts to which redirects may lead, besides that of the origin. Each has
	// the form [SCHEME://][*.]HOST[:PORT]. They never get the origin's credentials or Headers.
	RedirectHosts []string

	// TLS has the options of an HTTPS service, or of an S3 store that is reached by HTTPS.
	TLS TLS

	// NotFound are the statuses that mean that a key does not exist. If empty, 404 and 410.
	NotFound []int

	// Slashes says how a / in a key is sent: KeepSlashes or EncodeSlashes. If empty, it is kept for
	// S3, and encoded for other services.
	Slashes string

	// Query says what a query in the URL of an object does: RefuseQuery, IgnoreQuery or KeepQuery.
	// If empty, it is refused for an HTTP service, and ignored for other origins.
	Query string

	// Endpoint is the URL of an S3 server. It may contain environment variables as ${NAME}. If
	// empty, the AWS settings of the environment choose it, and without any it is Amazon's.
	Endpoint string

	// Region is the region of an S3 bucket. If empty, the AWS settings of the environment choose
	// it, and without any it is us-east-1.
	Region string

	// PathStyle says whether the name of an S3 bucket is in the path of URLs, and not in the host.
	// If nil, it is in the host only for Amazon's endpoint, and only if the name allows that.
	PathStyle *bool
}

// Values of Config.Slashes.
const (
	KeepSlashes   = "keep"
	EncodeSlashes = "encode" // as %2F
)

// NoProxy is the Config.Proxy of an origin that is asked directly, whatever the environment says.
const NoProxy = "none"

// Shown returns Spec for messages: as it was written, and without passwords.
func (c Config) Shown() string { return sanitize.URL(cmp.Or(c.Written, c.Spec)) }

func (c Config) withDefaults() Config {
	if c.Retries == 0 {
		c.Retries = DefaultRetries
		if c.isS3() {
			c.Retries = DefaultS3Retries
		}
	}
	if len(c.NotFound) == 0 {
		c.NotFound = []int{http.StatusNotFound, http.StatusGone}
	}
	c.RetryBudget = cmp.Or(c.RetryBudget, DefaultRetryBudget)
	c.RevalidateBytes = cmp.Or(c.RevalidateBytes, DefaultRevalidateBytes)
	return c
}

func (c Config) validate() error {
	switch {
	case c.Timeout < 0:
		return fmt.Errorf(`origin option "timeout" must not be negative, got %v`, c.Timeout)
	case c.Retries > MaxRetries:
		return fmt.Errorf(`origin option "retries" must be at most %d, got %d`, MaxRetries, c.Retries)
	case c.RetryBudget < 0 || c.RetryBudget > 1:
		return fmt.Errorf(`origin option "retry-budget" must be a fraction from 0 to 1, got %v`, c.RetryBudget)
	case c.Heuristic < 0 || c.Heuristic > 1:
		return fmt.Errorf(`origin option "heuristic" must be a fraction from 0 to 1, got %v`, c.Heuristic)
	case c.Slashes != "" && c.Slashes != KeepSlashes && c.Slashes != EncodeSlashes:
		return fmt.Errorf(`origin option "slashes" must be %q or %q, got %q`, KeepSlashes, EncodeSlashes, c.Slashes)
	case !c.isS3() && (c.Endpoint != "" || c.Region != "" || c.PathStyle != nil):
		return errors.New(`options "endpoint", "region" and "path-style" are only for S3 origins; remove them, or use s3://BUCKET/PREFIX`)
	case !c.isHTTP() && len(c.RedirectHosts) > 0:
		return errors.New(`option "redirect-hosts" is only for HTTP origins; remove it`)
	case !c.isHTTP() && !c.isS3() && c.TLS != TLS{}:
		return errNotHTTPS
	}
	for _, status := range c.NotFound {
		if status/100 != 4 || slices.Contains(neverNotFound, status) {
			return fmt.Errorf(`origin option "not-found" must list HTTP statuses from 400 to 499 other than %v, got %d`, neverNotFound, status)
		}
	}
	return c.validateQuery()
}

// neverNotFound are the statuses of client errors that a key gets although it exists.
var neverNotFound = []int{
	http.StatusRequestTimeout, http.StatusPreconditionFailed, http.StatusRequestedRangeNotSatisfiable, http.StatusTooManyRequests,
}

func (c Config) isS3() bool { return strings.HasPrefix(strings.TrimSpace(c.Spec), s3Scheme) }

func (c Config) isHTTP() bool {
	spec := strings.TrimSpace(c.Spec)
	return strings.HasPrefix(spec, "http://") || strings.HasPrefix(spec, "https://")
}

// header returns the header of each request, with environment variables filled in.
func (c Config) header() (http.Header, error) {
	header := http.Header{"User-Agent": {"p2pcache"}}
	var errs []error
	for name, value := range c.Headers {
		text, err := ExpandVariables(value)
		text = strings.TrimSpace(text) // a block of YAML ends with a newline
		switch {
		case err != nil:
		case !httpguts.ValidHeaderFieldName(name):
			err = errors.New("invalid header name")
		case !httpguts.ValidHeaderFieldValue(text):
			err = errors.New("the header value contains characters that HTTP does not allow")
		case oddSpace.MatchString(text):
			err = oddSpaceError(text)
		case strings.EqualFold(name, "If-None-Match"), strings.EqualFold(name, "If-Modified-Since"), strings.EqualFold(name, "Range"):
			err = errors.New("p2pcache sets this header itself; remove it")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("header %q: %w", name, err))
			continue
		}
		header.Set(textproto.CanonicalMIMEHeaderKey(name), text)
	}
	return header, errors.Join(errs...)
}

// oddSpace matches any Unicode space but the plain one, and those without a width. Text that is
// copied from a web page often has them, and a service takes them for letters.
var oddSpace = regexp.MustCompile(`[^\P{Zs} ]|[\x{200b}\x{feff}]`)

// oddSpaceError names the first odd space in a value. It omits the value, which may be secret.
func oddSpaceError(value string) error {
	switch space := []rune(oddSpace.FindString(value))[0]; space {
	case '\u00a0', '\u2007', '\u202f':
		return fmt.Errorf("the header value contains a no-break space (%U); replace it with a plain space", space)
	default:
		return fmt.Errorf("the header value contains the Unicode space %U; replace it with a plain space, or remove it", space)
	}
}

// proxy returns the function that chooses the proxy of a request.
func (c Config) proxy() (func(*http.Request) (*url.URL, error), error) {
	switch c.Proxy {
	case "":
		return http.ProxyFromEnvironment, nil
	case NoProxy:
		return nil, nil
	}
	text, err := ExpandVariables(c.Proxy)
	if err != nil {
		return nil, fmt.Errorf("proxy: %w", err)
	}
	u, err := url.Parse(strings.TrimSpace(text))
	switch {
	case err != nil:
		return nil, fmt.Errorf("proxy: %w", urlError(text, err))
	case !slices.Contains(proxySchemes, u.Scheme), u.Host == "":
		return nil, fmt.Errorf(`origin option "proxy" must be a URL such as http://HOST:PORT (other schemes: %s), or %q`, strings.Join(proxySchemes[1:], ", "), NoProxy)
	}
	return http.ProxyURL(u), nil
}

// proxySchemes are the schemes of proxies that net/http supports.
var proxySchemes = []string{"http", "https", "socks5", "socks5h"}

// ExpandVariables fills in the variables of a header, a proxy or an endpoint. The reader of the
// file leaves those as they are written, so only an origin that is used needs its variables.
func ExpandVariables(text string) (string, error) {
	text, _, err := variables.Expand(text)
	return text, err
}
