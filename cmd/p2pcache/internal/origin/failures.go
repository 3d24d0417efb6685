package origin

import (
	"context"
	"errors"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

const (
	// maxFailureLogs limits how many failures are logged for each group in a second. If an origin
	// is down, every load fails.
	maxFailureLogs = 10
	// maxLoggedKey is how many bytes of a key are logged.
	maxLoggedKey = 200
)

// loggingOrigin logs the failures of an origin. Clients learn only that it failed.
type loggingOrigin struct {
	Origin
	log zerolog.Logger
}

// Loader implements Origin.
func (l loggingOrigin) Loader(group string, maxValueBytes int) (node.Loader, error) {
	load, err := l.Origin.Loader(group, maxValueBytes)
	if load == nil || err != nil {
		return nil, err
	}
	log := l.logFor(group)
	return func(ctx context.Context, key string) (node.Value, error) {
		v, err := load(ctx, key)
		return v, log(ctx, key, err)
	}, nil
}

// Objects implements Origin.
func (l loggingOrigin) Objects(group string) (Objects, error) {
	from, err := l.Origin.Objects(group)
	if err != nil {
		return nil, err
	}
	return loggingObjects{from, l.logFor(group)}, nil
}

// failureLog logs the error of a load if it is a failure, and returns it.
type failureLog func(ctx context.Context, key string, err error) error

func (l loggingOrigin) logFor(group string) failureLog {
	log := l.log.Sample(&zerolog.BurstSampler{Burst: maxFailureLogs, Period: time.Second})
	return func(ctx context.Context, key string, err error) error {
		if failed(ctx, err) {
			key, _ = objects.SplitQuery(key) // the query may be a signature
			log.Warn().Str("group", group).Str("key", clip.Text(key, maxLoggedKey)).Err(err).Msg(failureMessage(err))
		}
		return err
	}
}

type loggingObjects struct {
	from Objects
	log  failureLog
}

func (l loggingObjects) Stat(ctx context.Context, key string) (objects.Info, error) {
	info, err := l.from.Stat(ctx, key)
	return info, l.log(ctx, key, err)
}

func (l loggingObjects) Read(ctx context.Context, key, version string, p []byte, offset int64) error {
	return l.log(ctx, key, l.from.Read(ctx, key, version, p, offset))
}

// failed reports whether an operator should see err. That is not so if the key does not exist or
// the origin tells of its version, if nobody waits for the load any more, or during a pause, whose
// cause was logged.
func failed(ctx context.Context, err error) bool {
	if _, paused := errors.AsType[pausedError](err); paused {
		return false
	}
	isAnswer := errors.Is(err, node.ErrNotFound) || errors.Is(err, node.ErrUnchanged) || errors.Is(err, objects.ErrChanged)
	return err != nil && !isAnswer && !errors.Is(ctx.Err(), context.Canceled)
}

func failureMessage(err error) string {
	if errors.Is(err, node.ErrTooLarge) || errors.Is(err, objects.ErrDoesNotFit) {
		return "failed to load from the origin: the value is too large"
	}
	return "failed to load from the origin"
}
