// Command rueidisaside serves users from the Redis server at REDIS_ADDR, through rueidisaside.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strconv"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"

	"github.com/p2pcache/p2pcache/docs/examples/users/service"
)

func main() { service.Main(run) }

func userKey(id int) string      { return "user:" + strconv.Itoa(id) }
func teamKey(name string) string { return "team:" + name }

func get[V any](ctx context.Context, c rueidisaside.CacheAsideClient, key string, load func(context.Context) (V, error)) (v V, _ error) {
	text, err := c.Get(ctx, time.Hour, key, func(ctx context.Context, _ string) (string, error) {
		v, err := load(ctx)
		return rueidis.JSON(v), err
	})
	if err == nil {
		err = json.Unmarshal([]byte(text), &v)
	}
	return v, err
}

func run(ctx context.Context, db *service.DB) error {
	c, err := rueidisaside.NewClient(rueidisaside.ClientOption{ClientOption: rueidis.ClientOption{InitAddress: []string{os.Getenv("REDIS_ADDR")}}})
	if err != nil {
		return err
	}
	defer c.Close()
	return service.Serve(ctx, db, service.Cache{
		User: func(ctx context.Context, id int) (service.User, error) {
			return get(ctx, c, userKey(id), func(ctx context.Context) (service.User, error) { return db.User(ctx, id) })
		},
		Team: func(ctx context.Context, name string) ([]service.User, error) {
			return get(ctx, c, teamKey(name), func(ctx context.Context) ([]service.User, error) { return db.Team(ctx, name) })
		},
		Invalidate: func(ctx context.Context, id int, oldTeam, newTeam string) error {
			return errors.Join(c.Del(ctx, userKey(id)), c.Del(ctx, teamKey(oldTeam)), c.Del(ctx, teamKey(newTeam)))
		},
	})
}
