package origin

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/p2pcache/p2pcache/node/objects"
)

// Objects is the origin of a group of objects. Its methods are those of objects.Config, and may be
// called concurrently.
type Objects interface {
	Stat(ctx context.Context, key string) (objects.Info, error)
	Read(ctx context.Context, key, version string, p []byte, offset int64) error
}

var errNoObjects = errors.New(`a group with the option "chunk" requires a file, HTTP or S3 origin`)

func (none) Objects(string) (Objects, error) { return nil, errNoObjects }
func (demo) Objects(string) (Objects, error) { return nil, errNoObjects }

// provisional returns a version that no later Stat returns. An object that has just changed may
// change again and keep its times. Its chunks must then not be used after the next Stat.
func provisional(version string) string { return version + "\n" + rand.Text() }

// validatorsIn undoes provisional.
func validatorsIn(version string) string {
	version, _, _ = strings.Cut(version, "\n")
	return version
}
