package objects_test

import (
	"context"
	"errors"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestDownloadsWithoutAQuorumReadTheOriginOnceEach(t *testing.T) {
	const size = 200_000
	var b bucket
	withHead := func(ctx context.Context, key string) (objects.Info, error) {
		o, err := b.find(key, &b.stats, 1)
		objects.SetHead(ctx, o.data)
		return o.Info, err
	}
	nodes := nodetest.Start(t, 2, func(_ int, cfg *node.Config) { cfg.MinMembers = 3 })
	for name, origin := range map[string]struct {
		stat func(context.Context, string) (objects.Info, error)
		read int // bytes
	}{
		"ranges":                        {b.stat, size},
		"the first chunk with the Info": {withHead, size / 2},
		"whole objects":                 {b.deliver, 0},
	} {
		t.Run(name, func(t *testing.T) {
			groups := groupOn(t, objects.Config{ChunkBytes: size / 2, Stat: origin.stat, Read: b.read}, nodes...)
			for i, g := range append(groups, groups...) {
				wantContent(t, g, "film", b.put("film", "1", content(byte(i), size)))
				b.wantAsked(t, 1, origin.read)
			}
			for _, g := range groups {
				if err := g.Remove(t.Context(), "film"); !errors.Is(err, node.ErrNoQuorum) {
					t.Errorf("Remove: got %v, want ErrNoQuorum", err)
				}
			}
			for _, g := range groups {
				g.Parts().Close()
			}
		})
	}
}

func TestDeliveryWithoutAQuorumIsLimitedInSize(t *testing.T) {
	var b bucket
	nodes := nodetest.Start(t, 1, func(_ int, cfg *node.Config) { cfg.MinMembers = 2 })
	g := groupOn(t, objects.Config{Stat: b.deliver, Read: b.read}, nodes...)[0]
	wantContent(t, g, "largest", b.put("largest", "1", content(1, objects.MaxWholeBytes)))
	b.put("larger", "1", content(1, objects.MaxWholeBytes+1))
	if _, err := readAll(t.Context(), g, "larger"); !errors.Is(err, node.ErrNoQuorum) {
		t.Errorf("got %v, want ErrNoQuorum", err)
	}
	b.wantAsked(t, 2, 0)
}
