package memo

import (
	"context"
	"errors"
	"os"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
)

// Start starts a member of the cluster that the environment describes, and returns its [Tags] for
// [New]. Call [Tags.Leave] before the program exits. ctx limits only the first attempt to join.
//
// [node.ConfigFromEnv] lists the variables. Without any, the member runs alone and opens no port.
// Unless P2PCACHE_LOG_LEVEL is set, Start logs one line with the address for the command p2pcache.
//
// Start is short for [node.ConfigFromEnv], [node.Start], [NewTags] with two replicas, and
// [nodeadmin.Handler]. Call those instead if you need other settings.
func Start(ctx context.Context) (*Tags, error) {
	cfg, err := node.ConfigFromEnv()
	if err != nil {
		return nil, err
	}
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	tags, err := NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		return nil, errors.Join(err, n.Leave(context.Background()))
	}
	nodeadmin.Handler(n) // from here on, the member's own port answers the command p2pcache
	if os.Getenv(setting.VariableOf("log-level")) == "" {
		logAddress(cfg.Logger.Level(zerolog.InfoLevel), n.Self())
	}
	return tags, nil
}

func logAddress(log zerolog.Logger, self node.Member) {
	if self.HTTPAddr == "" {
		log.Info().Msg("p2pcache is running alone, without a port; to share the cache between processes, " +
			"set P2PCACHE_GOSSIP and P2PCACHE_JOIN")
		return
	}
	log.Info().Str("member", self.Name).Str("gossip", self.GossipAddr).
		Msgf("p2pcache has started; to inspect it, run: p2pcache members --server %s", self.HTTPAddr)
}

// Node returns the member that the Tags belong to, for its probes, metrics and statistics.
func (t *Tags) Node() *node.Node { return t.node }

// Leave hands off the member's entries and shuts it down, within its drain timeout: see
// [node.Node.Leave]. Stop serving requests first, because later Gets fail with [node.ErrClosed].
func (t *Tags) Leave() error { return t.node.Leave(context.Background()) }
