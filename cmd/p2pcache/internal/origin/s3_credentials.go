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

const (
	// minSourceAge is how long a source of credentials is used even if S3 rejects them. Choosing it
	// again may run a program or call a service.
	minSourceAge = time.Second

	// renewalTimeout limits the time in which a new source must provide credentials.
	renewalTimeout = 10 * time.Second
)

var (
	// expiredCodes are the error codes which say that credentials have expired.
	expiredCodes = []string{"ExpiredToken", "TokenRefreshRequired"}

	// invalidCredentialsCodes are the error codes which say that credentials are expired or invalid.
	invalidCredentialsCodes = append([]string{"InvalidAccessKeyId", "InvalidSecurity", "InvalidToken"}, expiredCodes...)
)

// errExpired marks a request that has failed only because the credentials are not renewed yet. That
// says nothing about its key, so it is an outage and no refusal.
var errExpired = errors.New("the AWS credentials have expired, and no new ones are available yet")

// s3Credentials gets credentials from the usual sources of the AWS SDK. It chooses the source at
// the first request, so that a start does not depend on the network. It is safe for concurrent use.
type s3Credentials struct {
	region   string
	choosing singleflight.Group
	renewing singleflight.Group
	source   atomic.Pointer[credentialSource] // nil if the next request must choose one
}

// credentialSource is the source that the AWS settings named at some time.
type credentialSource struct {
	provider aws.CredentialsProvider // it caches and renews credentials; nil if there are none
	chosen   time.Time               // just before the settings were read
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
		err = checkFIPSKeys(credentials)
	}
	if err == nil {
		return credentials, nil
	}
	c.reset()
	if _, ofProcess := errors.AsType[*processcreds.ProviderError](err); ofProcess {
		// The SDK's error may quote the output of the program, which has the secret key.
		err = errors.New("the AWS profile's credential_process command failed, or its output is not valid")
	} else if isInstanceRole(source.provider) {
		err = fmt.Errorf("%w; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_EC2_METADATA_DISABLED=true for a public bucket", err)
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

// choose sets the source that the AWS settings name, and returns that *credentialSource.
func (c *s3Credentials) choose() (any, error) {
	source, err := c.namedSource()
	if err == nil {
		c.source.Store(source)
	}
	return source, err
}

// namedSource reads the AWS settings, and returns the source that they name.
func (c *s3Credentials) namedSource() (*credentialSource, error) {
	began := time.Now()
	cfg, err := loadAWSConfig(context.Background(), c.region, nil)
	if err != nil {
		return nil, err
	}
	source := &credentialSource{provider: cfg.Credentials, chosen: began}
	if isInstanceRole(cfg.Credentials) && strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		if os.Getenv("AWS_ACCESS_KEY_ID") != "" || os.Getenv("AWS_SECRET_ACCESS_KEY") != "" {
			return nil, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set")
		}
		source.provider = nil
	}
	return source, nil
}

// renew returns other credentials than those that S3 has refused with an error code, or false if
// there are none. A missing key can cause AccessDenied, and a proxy that rewrites a path can cause
// SignatureDoesNotMatch. So such codes never make a request wait, nor a service issue credentials.
func (c *s3Credentials) renew(ctx context.Context, used aws.Credentials, code string) (aws.Credentials, bool) {
	isInvalid := slices.Contains(invalidCredentialsCodes, code)
	mayBeWrong := !used.HasKeys() || (code == "SignatureDoesNotMatch" && !used.CanExpire)
	isFromFile := strings.HasPrefix(used.Source, "SharedConfigCredentials")
	isConstant := used.Source == awsconfig.CredentialsSourceName // the environment
	if isConstant || (!isInvalid && !mayBeWrong && !isFromFile) {
		return aws.Credentials{}, false
	}
	for refusedAt := time.Now(); ; {
		source := c.source.Load()
		current, isReplaced := c.replacementOf(ctx, used)
		if isReplaced || source == nil || source.chosen.After(refusedAt) {
			return current, isReplaced
		}
		wait := minSourceAge - time.Since(source.chosen)
		if wait > 0 && (!isInvalid || !sleep(ctx, wait)) {
			return aws.Credentials{}, false
		}
		replace := func() (any, error) {
			c.replace(source, isInvalid || mayBeWrong)
			return nil, nil
		}
		select {
		case <-ctx.Done():
			return aws.Credentials{}, false
		case <-c.renewing.DoChan("", replace): // one that began before the refusal may miss the new keys
		}
	}
}

// replacementOf returns the current credentials, and whether they are other keys than used.
func (c *s3Credentials) replacementOf(ctx context.Context, used aws.Credentials) (aws.Credentials, bool) {
	current, err := c.retrieve(ctx)
	isSame := current.AccessKeyID == used.AccessKeyID && current.SecretAccessKey == used.SecretAccessKey &&
		current.SessionToken == used.SessionToken
	return current, err == nil && current.HasKeys() && !isSame
}

// replace chooses the source again, unless old has been replaced already. The old provider stays
// unless the new one has keys, because a file may be half written or a service down. If anySource
// is false, only keys in the files count.
func (c *s3Credentials) replace(old *credentialSource, anySource bool) {
	if c.source.Load() != old {
		return
	}
	next := &credentialSource{provider: old.provider, chosen: time.Now()}
	if anySource || c.filesHaveKeys() {
		if named, err := c.namedSource(); err == nil && named.providesKeys() {
			next.provider = named.provider
		}
	}
	c.source.CompareAndSwap(old, next)
}

func (s *credentialSource) providesKeys() bool {
	if s.provider == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), renewalTimeout)
	defer cancel()
	credentials, err := s.provider.Retrieve(ctx)
	return err == nil && credentials.HasKeys()
}

// filesHaveKeys reports whether the profile in the files of the AWS settings has keys of its own.
func (c *s3Credentials) filesHaveKeys() bool {
	cfg, _ := loadAWSConfig(context.Background(), c.region, aws.AnonymousCredentials{}) // broken files have none
	return slices.ContainsFunc(cfg.ConfigSources, func(settings any) bool {
		files, ok := settings.(awsconfig.SharedConfig)
		return ok && files.Credentials.HasKeys()
	})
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
