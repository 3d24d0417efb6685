//go:build !unix || aix || solaris

package snapshot

import (
	"errors"
	"os"
)

func tryLock(*os.File) error { return errors.ErrUnsupported }
