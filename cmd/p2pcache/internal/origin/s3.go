package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
)

const (
	s3Scheme      = "s3://"
	defaultRegion = "us-east-1"
)

var (
	// s3Name matches the names of buckets and regions. Old buckets and other stores allow more than
	// Amazon does for a new bucket.
	s3Name = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,254}$`)

	// hostLabel matches the names of buckets that a wildcard certificate covers.
	hostLabel = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)
)

// parseS3 returns the origin for a bucket: an HTTP service whose requests are signed. It reads the
// AWS settings of the environment and their files, and does not use the network.
func parseS3(c Config) (Origin, error) {
	if c.Slashes == EncodeSlashes {
		return nil, errors.New("slashes: S3 always keeps them: take the option out")
	}
	c.Slashes = KeepSlashes
	bucket, prefix, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(c.Spec), s3Scheme), "/")
	if !s3Name.MatchString(bucket) {
		return nil, errors.New("no name of a bucket: want s3://BUCKET/PREFIX, without credentials, and with {group} only in the prefix")
	}
	path, err := objectPath(prefix)
	if err != nil {
		return nil, err
	}
	if c, err = c.withAWSSettings(); err != nil {
		return nil, err
	}
	base, err := c.bucketURL(bucket)
	if err != nil {
		return nil, err
	}
	s, err := newService(c, base+"/"+path)
	if err != nil {
		return nil, err
	}
	if s.header.Get("Authorization") != "" {
		return nil, errors.New(`header "Authorization": set by p2pcache itself for S3: take it out`)
	}
	s.id = s3ID(cmp.Or(strings.TrimSpace(c.Endpoint), amazonEndpoint(c.Region)), bucket, path)
	s.client.Transport = newS3Transport(s)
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
		return "", fmt.Errorf("unknown placeholder: only %s and %s are filled in", groupPlaceholder, keyPlaceholder)
	case strings.Contains(prefix, "?"):
		return "", errors.New("query in it: endpoint, region and path-style are options in the configuration file")
	case dotSegments(prefix) > 0 || !isRelative(prefix):
		return "", errors.New("the prefix begins with / or has a segment . or ..: stores differ in how they read that")
	}
	return path, nil
}

// loadAWSConfig reads the AWS settings of the environment. A region that is not empty overrides
// theirs.
func loadAWSConfig(ctx context.Context, region string, credentials aws.CredentialsProvider) (aws.Config, error) {
	cfg, err := awsconfig.LoadDefaultConfig(ctx, awsconfig.WithRegion(region), awsconfig.WithCredentialsProvider(credentials),
		awsconfig.WithDefaultsMode(aws.DefaultsModeStandard)) // the mode "auto" asks the metadata service
	if err != nil {
		return aws.Config{}, fmt.Errorf("AWS settings: %w", err)
	}
	return cfg, nil
}

// withAWSSettings fills in the region and the endpoint, if the options do not give them.
func (c Config) withAWSSettings() (Config, error) {
	// Without a provider, the SDK would choose one, and that may need DNS.
	cfg, err := loadAWSConfig(context.Background(), c.Region, aws.AnonymousCredentials{})
	if err != nil {
		return c, err
	}
	if c.Region = cmp.Or(cfg.Region, defaultRegion); !s3Name.MatchString(c.Region) {
		return c, fmt.Errorf("region is %q: want a name such as eu-west-1", c.Region)
	}
	if c.Endpoint == "" {
		c.Endpoint = configuredEndpoint(cfg)
	} else if c.Endpoint, err = ExpandVariables(c.Endpoint); err != nil {
		return c, fmt.Errorf("endpoint: %w", err)
	} else if c.Endpoint == "" {
		return c, errors.New("endpoint: its variable is empty")
	}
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

// bucketURL returns the URL of a bucket, without a slash at its end.
func (c Config) bucketURL(bucket string) (string, error) {
	u, err := url.Parse(cmp.Or(strings.TrimSpace(c.Endpoint), amazonEndpoint(c.Region)))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || strings.ContainsAny(c.Endpoint, "?#{}") {
		return "", errors.New("endpoint: want https://HOST or http://HOST:PORT, without credentials")
	}
	pathStyle := c.Endpoint != "" || !hostLabel.MatchString(bucket)
	if c.PathStyle != nil {
		pathStyle = *c.PathStyle
	}
	if pathStyle {
		return strings.TrimRight(u.String(), "/") + "/" + bucket, nil
	}
	if net.ParseIP(u.Hostname()) != nil {
		return "", errors.New("path-style: false needs an endpoint with a host name, not an IP address")
	}
	u.Host = bucket + "." + u.Host
	return strings.TrimRight(u.String(), "/"), nil
}

func amazonEndpoint(region string) string {
	if strings.HasPrefix(region, "cn-") {
		return "https://s3." + region + ".amazonaws.com.cn"
	}
	return "https://s3." + region + ".amazonaws.com"
}
