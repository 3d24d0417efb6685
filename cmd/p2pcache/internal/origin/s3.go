package origin

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/certfile"
)

const (
	s3Scheme      = "s3://"
	defaultRegion = "us-east-1"
)

// s3Name matches the names of buckets and regions. Old buckets and other stores allow more than
// Amazon does for a new bucket.
var s3Name = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,254}$`)

// parseS3 returns the origin for a bucket: an HTTP service whose requests are signed. It reads the
// AWS settings of the environment and their files, and does not use the network.
func parseS3(c Config, log zerolog.Logger) (Origin, error) {
	if c.Slashes == EncodeSlashes {
		return nil, errors.New(`option "slashes: encode" is not supported for S3 origins; remove it`)
	}
	c.Slashes = KeepSlashes
	bucket, prefix, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(c.Spec), s3Scheme), "/")
	if !s3Name.MatchString(bucket) {
		return nil, errors.New("invalid bucket name; use s3://BUCKET/PREFIX, without credentials, and with {group} only in the prefix")
	}
	path, err := objectPath(prefix)
	if err != nil {
		return nil, err
	}
	// Without a provider, the SDK would choose one, and that may need DNS.
	settings, err := loadAWSConfig(context.Background(), c.Region, aws.AnonymousCredentials{})
	if err != nil {
		return nil, err
	}
	if c, err = c.withAWSSettings(settings); err != nil {
		return nil, err
	}
	return newS3Service(c, settings, bucket, path, log)
}

// newS3Service returns the service for the objects of a bucket that have a path.
func newS3Service(c Config, settings aws.Config, bucket, path string, log zerolog.Logger) (Origin, error) {
	store, err := c.store()
	if err != nil {
		return nil, err
	}
	t := &s3Transport{bucket: bucket, region: c.Region, credentials: newS3Credentials(c.Region, log)}
	t.client = newS3Client(c, settings, t)
	base, err := c.bucketURL(t.client.Options(), bucket)
	if err != nil {
		return nil, err
	}
	s, err := newService(c, strings.TrimRight(base.String(), "/")+"/"+path)
	if err != nil {
		return nil, err
	}
	if s.header.Get("Authorization") != "" {
		return nil, errors.New(`header "Authorization": p2pcache sets this header itself for S3; remove it`)
	}
	if s.connections.roots, err = trustedRoots(settings); err != nil {
		return nil, err
	}
	s.id = s3ID(store, bucket, path)
	t.root, t.header, t.next, t.isNotFound = strings.TrimRight(base.Path, "/")+"/", s.header, s.connections, s.isNotFound
	s.client.Transport = t
	return s, nil
}

// placeholders restores the placeholders in a path that was percent-encoded.
var placeholders = strings.NewReplacer(percentEncode(groupPlaceholder), groupPlaceholder, percentEncode(keyPlaceholder), keyPlaceholder)

// objectPath returns the template of an object's path in its bucket. The prefix is plain text, not
// percent-encoded. Unless it has {key}, it is a directory: a key of "public" cannot reach
// "public2".
func objectPath(prefix string) (string, error) {
	if !strings.Contains(prefix, keyPlaceholder) {
		if prefix != "" && !strings.HasSuffix(prefix, "/") {
			prefix += "/"
		}
		prefix += keyPlaceholder
	}
	path := placeholders.Replace(encodePath(prefix))
	switch {
	case strings.Contains(path, percentEncode("{")), strings.Contains(path, percentEncode("}")):
		return "", fmt.Errorf("unknown placeholder; only %s and %s are supported", groupPlaceholder, keyPlaceholder)
	case strings.Contains(prefix, "?"):
		return "", errors.New(`an S3 URL must not have a query string; set the options "endpoint", "region" and "path-style" in the configuration file`)
	case dotSegments(prefix) > 0 || !isRelative(prefix):
		return "", errors.New("the S3 prefix must not begin with a slash, or contain a . or .. segment")
	}
	return path, nil
}

// loadAWSConfig reads the AWS settings of the environment. A region that is not empty overrides
// theirs.
func loadAWSConfig(ctx context.Context, region string, credentials aws.CredentialsProvider) (aws.Config, error) {
	if _, err := readProfile(ctx); err != nil {
		return aws.Config{}, fmt.Errorf("cannot load the AWS configuration: %w", err)
	}
	cfg, err := awsconfig.LoadDefaultConfig(ctx, awsconfig.WithRegion(region), awsconfig.WithCredentialsProvider(credentials),
		awsconfig.WithDefaultsMode(aws.DefaultsModeStandard)) // the mode "auto" asks the metadata service
	if err != nil {
		return aws.Config{}, fmt.Errorf("cannot load the AWS configuration: %w", err)
	}
	return cfg, nil
}

// withAWSSettings fills in the region and the endpoint, if the options do not give them.
func (c Config) withAWSSettings(cfg aws.Config) (_ Config, err error) {
	if c.Region = cmp.Or(cfg.Region, defaultRegion); !s3Name.MatchString(c.Region) {
		return c, fmt.Errorf("invalid region %q: expected a name such as eu-west-1", c.Region)
	}
	if c.Endpoint == "" {
		c.Endpoint = configuredEndpoint(cfg)
	} else if c.Endpoint, err = ExpandVariables(c.Endpoint); err != nil {
		return c, fmt.Errorf("endpoint: %w", err)
	} else if c.Endpoint == "" {
		return c, errors.New("the S3 endpoint is empty after expanding environment variables")
	}
	if c.Endpoint == "" {
		return c, nil
	}
	c.Endpoint = strings.TrimSpace(c.Endpoint)
	u, err := url.Parse(c.Endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || strings.ContainsAny(c.Endpoint, "?#{}") {
		return c, errors.New("the S3 endpoint must be https://HOST or http://HOST:PORT, without credentials")
	}
	c.Endpoint = strings.TrimRight(u.String(), "/")
	return c, nil
}

// configuredEndpoint returns the endpoint of S3 in the AWS settings, or "". As in the SDK,
// variables come before files, and in each the setting for S3 comes before that for all services.
func configuredEndpoint(cfg aws.Config) string {
	ctx := context.Background()
	if ignore, _, _ := awsconfig.GetIgnoreConfiguredEndpoints(ctx, cfg.ConfigSources); ignore {
		return ""
	}
	for _, source := range cfg.ConfigSources {
		var ofS3, ofAll string
		switch s := source.(type) {
		case awsconfig.EnvConfig:
			ofS3, _, _ = s.GetServiceBaseEndpoint(ctx, "S3")
			ofAll = s.BaseEndpoint
		case awsconfig.SharedConfig:
			ofS3, _, _ = s.GetServiceBaseEndpoint(ctx, "S3")
			ofAll = s.BaseEndpoint
		}
		if endpoint := cmp.Or(ofS3, ofAll); endpoint != "" {
			return endpoint
		}
	}
	return ""
}

// trustedRoots returns the system's certificates and those of the CA bundle in the AWS settings, or
// nil if there is no bundle.
func trustedRoots(cfg aws.Config) (*x509.CertPool, error) {
	var path string
	for _, source := range cfg.ConfigSources {
		switch s := source.(type) {
		case awsconfig.EnvConfig:
			path = cmp.Or(path, s.CustomCABundle)
		case awsconfig.SharedConfig:
			path = cmp.Or(path, s.CustomCABundle)
		}
	}
	if path == "" {
		return nil, nil
	}
	bundle, err := certfile.ReadPEM(path)
	if err != nil {
		return nil, fmt.Errorf("cannot load the AWS configuration: %w", err)
	}
	roots := systemRoots()
	roots.AppendCertsFromPEM(bundle) // the SDK has refused a bundle without certificates
	return roots, nil
}

// usesPathStyle reports whether the bucket must be in the path. If not, Amazon's rules still put it
// there if its name is not fit for a host.
func (c Config) usesPathStyle() bool {
	if c.PathStyle != nil {
		return *c.PathStyle
	}
	return c.Endpoint != ""
}

// bucketURL returns the URL of a bucket for a client with these options.
func (c Config) bucketURL(o s3.Options, bucket string) (*url.URL, error) {
	if c.Endpoint != "" && !o.UsePathStyle { // the SDK would ignore the option for some names
		u, _ := url.Parse(c.Endpoint) // withAWSSettings has checked it
		if net.ParseIP(u.Hostname()) != nil {
			return nil, errors.New(`option "path-style: false" needs an S3 endpoint with a host name, not an IP address`)
		}
		u.Host = bucket + "." + u.Host
		return u, nil
	}
	endpoint, err := o.EndpointResolverV2.ResolveEndpoint(context.Background(), s3.EndpointParameters{
		Bucket: &bucket, Region: &o.Region, Endpoint: o.BaseEndpoint, ForcePathStyle: &o.UsePathStyle,
		UseFIPS:      new(o.EndpointOptions.UseFIPSEndpoint == aws.FIPSEndpointStateEnabled),
		UseDualStack: new(o.EndpointOptions.UseDualStackEndpoint == aws.DualStackEndpointStateEnabled),
	})
	if err != nil {
		return nil, fmt.Errorf("cannot resolve the bucket's endpoint: %w", err)
	}
	return &endpoint.URI, nil
}

// store returns the endpoint that tells this store from others. Amazon has one for each partition.
func (c Config) store() (string, error) {
	if c.Endpoint != "" {
		return c.Endpoint, nil
	}
	endpoint, err := s3.NewDefaultEndpointResolverV2().ResolveEndpoint(context.Background(), s3.EndpointParameters{Region: &c.Region})
	if err != nil {
		return "", fmt.Errorf("invalid region %q: expected a name such as eu-west-1", c.Region)
	}
	return endpoint.URI.String(), nil
}
