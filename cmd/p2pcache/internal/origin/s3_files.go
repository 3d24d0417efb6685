package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
)

// maxAWSFileBytes limits the size of each file of the AWS settings.
const maxAWSFileBytes = 16 << 20

// keysInFiles returns the keys that the AWS profile has now. There are none if it only uses them to
// assume a role, or if its files are broken.
func keysInFiles(ctx context.Context) aws.Credentials {
	profile, err := readProfile(ctx)
	if err != nil || profile.RoleARN != "" {
		return aws.Credentials{}
	}
	return profile.Credentials
}

// readProfile returns the AWS profile. It rejects settings that name a file that is too large, or
// may never end. The SDK reads these files whole and without a limit. It also rejects those that
// would make the SDK panic. Other faults of the settings are left to it.
func readProfile(ctx context.Context) (none awsconfig.SharedConfig, _ error) {
	env, err := awsconfig.NewEnvConfig()
	if err != nil {
		return none, err
	}
	configFile := cmp.Or(env.SharedConfigFile, awsconfig.DefaultSharedConfigFilename())
	credentialsFile := cmp.Or(env.SharedCredentialsFile, awsconfig.DefaultSharedCredentialsFilename())
	if err := checkSizes(configFile, credentialsFile); err != nil {
		return none, err
	}
	name := cmp.Or(env.SharedConfigProfile, awsconfig.DefaultSharedConfigProfile)
	profile, _ := awsconfig.LoadSharedConfigProfile(ctx, name, func(o *awsconfig.LoadSharedConfigOptions) {
		o.ConfigFiles = []string{configFile}
		o.CredentialsFiles = []string{credentialsFile}
	})
	if err := checkFIPSSettings(&env, &profile); err != nil {
		return none, err
	}
	paths := []string{
		cmp.Or(env.CustomCABundle, profile.CustomCABundle),
		env.WebIdentityTokenFilePath,
		os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
	}
	for p := &profile; p != nil; p = p.Source {
		paths = append(paths, p.WebIdentityTokenFile)
	}
	return profile, checkSizes(paths...)
}

func checkSizes(paths ...string) error {
	var errs []error
	for _, path := range paths {
		info, err := os.Stat(path)
		switch {
		case err != nil, info.IsDir(), isNullDevice(info):
		case !info.Mode().IsRegular():
			errs = append(errs, fmt.Errorf("%s must be a regular file, not a pipe or a device", path))
		case info.Size() > maxAWSFileBytes:
			errs = append(errs, fmt.Errorf("%s exceeds the size limit of %d bytes", path, maxAWSFileBytes))
		}
	}
	return errors.Join(errs...)
}

// isNullDevice reports whether a file is /dev/null, which is the usual way to turn off a file.
func isNullDevice(info os.FileInfo) bool {
	null, err := os.Stat(os.DevNull)
	return err == nil && os.SameFile(info, null)
}
