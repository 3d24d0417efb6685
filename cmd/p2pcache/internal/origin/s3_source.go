package origin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	"github.com/rs/zerolog"
)

// sourceTimeout limits the wait for a source of credentials. The SDK limits only a program.
const sourceTimeout = processcreds.DefaultTimeout + 5*time.Second

// noSource is the source if the AWS settings rule out all others. Its credentials have no keys.
var noSource = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return aws.Credentials{}, nil })

// namedSource reads the AWS settings, and returns the SDK's cache for the source that they name.
func namedSource(region string) (aws.CredentialsProvider, error) {
	cfg, err := loadAWSConfig(context.Background(), region, nil)
	if err != nil {
		return nil, err
	}
	if !isInstanceRole(cfg.Credentials) || !strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		return cfg.Credentials, nil
	}
	if os.Getenv("AWS_ACCESS_KEY_ID") != "" || os.Getenv("AWS_SECRET_ACCESS_KEY") != "" {
		return nil, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set")
	}
	return noSource, nil
}

// isInstanceRole reports whether p asks the metadata service of EC2. The SDK chooses that if the
// settings name no other source.
func isInstanceRole(p aws.CredentialsProvider) bool {
	return aws.IsCredentialsProvider(p, (*ec2rolecreds.Provider)(nil))
}

// askSource returns the credentials of a source. If a renewal fails, the SDK returns the old ones,
// even if they have expired, and tells the cause only to a logger.
func askSource(source aws.CredentialsProvider, log zerolog.Logger) (aws.Credentials, error) {
	logCause := logging.LoggerFunc(func(_ logging.Classification, _ string, arguments ...any) {
		for _, argument := range arguments {
			if err, ok := argument.(error); ok {
				logFailedRenewal(log, withoutOutput(err))
			}
		}
	})
	ctx, cancel := context.WithTimeout(middleware.SetLogger(context.Background(), logCause), sourceTimeout)
	defer cancel()
	credentials, err := source.Retrieve(ctx)
	switch {
	case err == nil:
		return credentials, checkFIPSKeys(credentials)
	case ctx.Err() != nil:
		err = fmt.Errorf("the source of credentials did not answer within %v", sourceTimeout)
	case isInstanceRole(source):
		err = fmt.Errorf("%w; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_EC2_METADATA_DISABLED=true for a public bucket", err)
	}
	return aws.Credentials{}, withoutOutput(err)
}

func logFailedRenewal(log zerolog.Logger, cause error) {
	log.Warn().Err(cause).Msg("failed to renew the AWS credentials; using the previous ones")
}

// withoutOutput returns the error of a source. That of a program may quote its output, which has
// the secret key. The program's standard error is that of this process.
func withoutOutput(err error) error {
	if _, ofProcess := errors.AsType[*processcreds.ProviderError](err); !ofProcess {
		return err
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return fmt.Errorf("the AWS profile's credential_process command failed: %w; see its messages on the member's standard error", exit)
	}
	return errors.New("the AWS profile's credential_process command did not print valid credentials")
}
