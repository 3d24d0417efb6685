package origin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"golang.org/x/sync/singleflight"
)

// minSourceAge is how long a source of credentials is used even if S3 rejects them. Choosing it
// again may run a program or call a service.
const minSourceAge = 10 * time.Second

// invalidCredentialsCodes are the error codes which say that credentials are expired or invalid.
var invalidCredentialsCodes = []string{"ExpiredToken", "InvalidAccessKeyId", "InvalidSecurity", "InvalidToken", "TokenRefreshRequired"}

// s3Credentials gets credentials from the usual sources of the AWS SDK. It chooses the source at
// the first request, so that a start does not depend on the network. It is safe for concurrent use.
type s3Credentials struct {
	region   string
	choosing singleflight.Group
	source   atomic.Pointer[credentialSource] // nil if the next request must choose one
}

// credentialSource is the source that the AWS settings named at some time.
type credentialSource struct {
	provider aws.CredentialsProvider // it caches and renews credentials; nil if there are none
	chosen   time.Time
}

// retrieve returns the credentials for a request. They have no keys if the settings rule out all
// sources. A source that fails is an error: S3 would answer an unsigned request with 403, which may
// count as "not found".
func (c *s3Credentials) retrieve(ctx context.Context) (aws.Credentials, error) {
	source, err := c.currentSource(ctx)
	if err != nil || source.provider == nil {
		return aws.Credentials{}, err
	}
	credentials, err := source.provider.Retrieve(ctx)
	if err == nil {
		return credentials, nil
	}
	c.reset()
	if _, ofProcess := errors.AsType[*processcreds.ProviderError](err); ofProcess {
		// The SDK's error may quote the output of the program, which has the secret key.
		err = errors.New("the credential_process failed, or its output is not valid")
	} else if isInstanceRole(source.provider) {
		err = fmt.Errorf("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_EC2_METADATA_DISABLED=true for a public bucket: %w", err)
	}
	return aws.Credentials{}, err
}

func (c *s3Credentials) currentSource(ctx context.Context) (*credentialSource, error) {
	if source := c.source.Load(); source != nil {
		return source, nil
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case result := <-c.choosing.DoChan("", c.choose):
		source, _ := result.Val.(*credentialSource)
		return source, result.Err
	}
}

// choose reads the AWS settings, and returns the *credentialSource that they name.
func (c *s3Credentials) choose() (any, error) {
	cfg, err := loadAWSConfig(context.Background(), c.region, nil)
	if err != nil {
		return nil, err
	}
	source := &credentialSource{provider: cfg.Credentials, chosen: time.Now()}
	if isInstanceRole(cfg.Credentials) && strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		if os.Getenv("AWS_ACCESS_KEY_ID") != "" || os.Getenv("AWS_SECRET_ACCESS_KEY") != "" {
			return nil, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set")
		}
		source.provider = nil
	}
	c.source.Store(source)
	return source, nil
}

// refused notes that S3 has refused a request. Credentials are dropped only if they are of no use,
// because their source may be down. A missing key can cause AccessDenied, and a proxy that rewrites
// a path can cause SignatureDoesNotMatch.
func (c *s3Credentials) refused(used aws.Credentials, code string) {
	switch {
	case !used.HasKeys(), slices.Contains(invalidCredentialsCodes, code), code == "SignatureDoesNotMatch" && !used.CanExpire:
		c.reset()
	case strings.HasPrefix(used.Source, "SharedConfigCredentials"):
		c.resetIfReplaced(used)
	}
}

// resetIfReplaced is reset, but only if the files now have other keys than those that were used.
func (c *s3Credentials) resetIfReplaced(used aws.Credentials) {
	source := c.source.Load()
	if source == nil || time.Since(source.chosen) < minSourceAge ||
		!c.source.CompareAndSwap(source, &credentialSource{provider: source.provider, chosen: time.Now()}) {
		return
	}
	cfg, _ := loadAWSConfig(context.Background(), c.region, aws.AnonymousCredentials{}) // broken files replace nothing
	for _, settings := range cfg.ConfigSources {
		if files, ok := settings.(awsconfig.SharedConfig); ok && files.Credentials.HasKeys() && files.Credentials != used {
			c.source.Store(nil)
		}
	}
}

// reset makes the next request read the AWS settings again, because their files may have new keys.
func (c *s3Credentials) reset() {
	if source := c.source.Load(); source != nil && time.Since(source.chosen) >= minSourceAge {
		c.source.CompareAndSwap(source, nil)
	}
}

// isInstanceRole reports whether p asks the metadata service of EC2. The SDK chooses that if the
// settings name no other source.
func isInstanceRole(p aws.CredentialsProvider) bool {
	return aws.IsCredentialsProvider(p, (*ec2rolecreds.Provider)(nil))
}
