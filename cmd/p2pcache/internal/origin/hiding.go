package origin

import (
	"context"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// hidingOrigin takes the contents of variables out of an origin's errors, which reach the log,
// traces and clients. A variable can put a token into any part of a URL.
type hidingOrigin struct {
	from Origin
	used variables.Used
}

func (h hidingOrigin) Loader(group string, maxBytes int) (node.Loader, error) {
	load, err := h.from.Loader(group, maxBytes)
	if load == nil || err != nil {
		return nil, h.used.HideError(err)
	}
	return func(ctx context.Context, key string) (node.Value, error) {
		v, err := load(ctx, key)
		return v, h.used.HideError(err)
	}, nil
}

func (h hidingOrigin) Objects(group string) (Objects, error) {
	from, err := h.from.Objects(group)
	if from == nil || err != nil {
		return nil, h.used.HideError(err)
	}
	return hidingObjects{from, h.used}, nil
}

func (h hidingOrigin) ID(group string) string { return h.from.ID(group) }

func (h hidingOrigin) TLSFiles() *TLSFiles { return h.from.TLSFiles() }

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
