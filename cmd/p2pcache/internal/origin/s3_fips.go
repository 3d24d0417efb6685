package origin

import (
	"crypto/fips140"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
)

// With GODEBUG=fips140=only, the SDK panics when it uses SHA-1, or HMAC with a short key.

// minFIPSSecretBytes gives HMAC a key of 112 bits, because SigV4 prepends "AWS4".
const minFIPSSecretBytes = 10

// checkFIPSSettings rejects such settings, as far as they are known without the network.
func checkFIPSSettings(env *awsconfig.EnvConfig, profile *awsconfig.SharedConfig) error {
	if !fips140.Enforced() {
		return nil
	}
	keys := env.Credentials
	for p := profile; p != nil; p = p.Source {
		if p.SSOSessionName != "" || p.SSOStartURL != "" {
			return fmt.Errorf("profile %s uses SSO, which needs SHA-1, and GODEBUG=fips140=only forbids that; "+
				"choose another profile, or set fips140=on", p.Profile)
		}
		if !keys.HasKeys() {
			keys = p.Credentials
		}
	}
	return checkFIPSKeys(keys)
}

func checkFIPSKeys(keys aws.Credentials) error {
	if fips140.Enforced() && keys.HasKeys() && len(keys.SecretAccessKey) < minFIPSSecretBytes {
		return errors.New("the secret access key is too short for GODEBUG=fips140=only; use one of 10 characters or more")
	}
	return nil
}
