package origin

import (
	"context"
	"strconv"
	"strings"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
)

// DemoGroup is the group that exists if none is configured.
const DemoGroup = "scores"

// demo knows the scores of three players. It logs each search, so users can see how rarely the
// origin is asked.
type demo struct {
	log zerolog.Logger
}

func (d demo) Loader(group string, _ int) (node.Loader, error) {
	return func(_ context.Context, key string) (node.Value, error) {
		d.log.Info().Str("group", group).Str("key", key).Msg("demo origin: search " + printable(key))
		score, ok := demoScores[key]
		if !ok {
			return node.Value{}, node.ErrNotFound
		}
		return node.Value{Data: []byte(score)}, nil
	}, nil
}

var demoScores = map[string]string{"Tom": "630", "Jack": "589", "Sam": "567"}

// printable returns key as it is if it is safe and clear to print, and quoted otherwise. Keys come
// from strangers, and the message may be printed on a terminal.
func printable(key string) string {
	if quoted := strconv.Quote(key); key == "" || strings.Contains(key, " ") || quoted != `"`+key+`"` {
		return quoted
	}
	return key
}
