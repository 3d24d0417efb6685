// Command p2pcache serves users from a cache that its processes share. They find each other by
// P2PCACHE_GOSSIP and P2PCACHE_JOIN.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/docs/examples/users/service"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func main() { service.Main(run) }

func run(ctx context.Context, db *service.DB) error {
	tags, err := memo.Start(ctx)
	if err != nil {
		return err
	}
	defer tags.Leave()
	hourly := node.GroupConfig{TTL: time.Hour}
	users, usersErr := memo.New(tags, "users", memo.Config[int, service.User]{GroupConfig: hourly})
	teams, teamsErr := memo.New(tags, "teams", memo.Config[string, []service.User]{GroupConfig: hourly})
	if err := errors.Join(usersErr, teamsErr); err != nil {
		return err
	}
	return service.Serve(ctx, db, service.Cache{
		User: func(ctx context.Context, id int) (service.User, error) {
			return users.GetOrLoad(ctx, id, func(ctx context.Context) (service.User, error) { return db.User(ctx, id) })
		},
		Team: func(ctx context.Context, name string) ([]service.User, error) {
			return teams.GetOrLoad(ctx, name, func(ctx context.Context) ([]service.User, error) { return db.Team(ctx, name) })
		},
		Invalidate: func(ctx context.Context, id int, oldTeam, newTeam string) error {
			return errors.Join(users.Remove(ctx, id), teams.Remove(ctx, oldTeam, newTeam))
		},
	})
}
