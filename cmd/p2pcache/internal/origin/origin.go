// Package origin loads values from their source: a demo table, an HTTP service, an S3 bucket or a
// directory of files.
//
// The command line names an origin by a short text, its spec. New creates the origin.
package origin

import (
	"context"
	"fmt"
	"strings"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// Origin is the source of the values of all groups. It is safe for concurrent use.
type Origin interface {
	// Loader returns the loader of a group. The loader is nil if there is no source, so that the
	// group holds only the values that are stored in it. Loads of values longer than maxValueBytes
	// fail with node.ErrTooLarge. An error means that this origin cannot serve the group.
	Loader(group string, maxValueBytes int) (node.Loader, error)

	// Objects is Loader for a group of objects.
	Objects(group string) (Objects, error)

	// ID returns a group's node.GroupConfig.OriginID, which is never empty. It stays the same with
	// other credentials, other tuning, and another spelling of the same origin.
	ID(group string) string

	// TLSFiles returns the files of the options tls-ca, tls-cert and tls-key, or nil without any.
	TLSFiles() *TLSFiles
}

// Specs lists the forms that New accepts, for messages and help.
const Specs = "demo, none, file:DIR, s3://BUCKET/PREFIX or http://HOST/PATH/{group}/{key}"

// New returns the origin that c names. It logs failures to log. The demo origin logs all loads.
func New(c Config, log zerolog.Logger) (Origin, error) {
	from, err := parse(c, log)
	if err != nil {
		return nil, c.Variables.HideError(err)
	}
	if files := from.TLSFiles(); files != nil {
		files.log = log.With().Str("origin", c.Shown()).Logger()
	}
	if len(c.Variables) > 0 {
		from = hidingOrigin{from, c.Variables}
	}
	return loggingOrigin{from, log}, nil
}

// parse returns the origin that c names.
func parse(c Config, log zerolog.Logger) (Origin, error) {
	spec := strings.TrimSpace(c.Spec)
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	switch {
	case spec == "demo":
		return demo{log}, nil
	case spec == "none":
		return none{}, nil
	case strings.HasPrefix(spec, "file:"):
		return parseFile(strings.TrimPrefix(spec, "file:"))
	case c.isHTTP():
		return parseHTTP(c)
	case c.isS3():
		return parseS3(c, log)
	}
	return nil, fmt.Errorf("unknown origin type; use %s", Specs)
}

// none is the origin of a group that holds only the values that are stored in it.
type none struct{}

func (none) Loader(string, int) (node.Loader, error) { return nil, nil }

// hidingOrigin takes the contents of variables out of an origin's errors, which reach the log,
// traces and clients. A variable can put a token into any part of a URL.
type hidingOrigin struct {
	Origin
	used variables.Used
}

func (h hidingOrigin) Loader(group string, maxBytes int) (node.Loader, error) {
	load, err := h.Origin.Loader(group, maxBytes)
	if load == nil || err != nil {
		return nil, h.used.HideError(err)
	}
	return func(ctx context.Context, key string) (node.Value, error) {
		v, err := load(ctx, key)
		return v, h.used.HideError(err)
	}, nil
}

func (h hidingOrigin) Objects(group string) (Objects, error) {
	from, err := h.Origin.Objects(group)
	if from == nil || err != nil {
		return nil, h.used.HideError(err)
	}
	return hidingObjects{from, h.used}, nil
}

type hidingObjects struct {
	from Objects
	used variables.Used
}

func (h hidingObjects) Stat(ctx context.Context, key string) (objects.Info, error) {
	info, err := h.from.Stat(ctx, key)
	return info, h.used.HideError(err)
}

func (h hidingObjects) Read(ctx context.Context, key, version string, p []byte, offset int64) error {
	return h.used.HideError(h.from.Read(ctx, key, version, p, offset))
}
