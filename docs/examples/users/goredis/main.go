// Command goredis serves users from the Redis server at REDIS_ADDR, through go-redis/cache.
package main

import (
	"context"
	"os"
	"strconv"
	"time"

	"github.com/go-redis/cache/v9"
	"github.com/redis/go-redis/v9"

	"github.com/p2pcache/p2pcache/docs/examples/users/service"
)

func main() { service.Main(run) }

func userKey(id int) string      { return "user:" + strconv.Itoa(id) }
func teamKey(name string) string { return "team:" + name }

func run(ctx context.Context, db *service.DB) error {
	client := redis.NewClient(&redis.Options{Addr: os.Getenv("REDIS_ADDR")})
	defer client.Close()
	c := cache.New(&cache.Options{Redis: client})
	return service.Serve(ctx, db, service.Cache{
		User: func(ctx context.Context, id int) (user service.User, err error) {
			err = c.Once(&cache.Item{
				Ctx: ctx, Key: userKey(id), Value: &user, TTL: time.Hour,
				Do: func(*cache.Item) (any, error) { return db.User(ctx, id) },
			})
			return user, err
		},
		Team: func(ctx context.Context, name string) (team []service.User, err error) {
			err = c.Once(&cache.Item{
				Ctx: ctx, Key: teamKey(name), Value: &team, TTL: time.Hour,
				Do: func(*cache.Item) (any, error) { return db.Team(ctx, name) },
			})
			return team, err
		},
		Invalidate: func(ctx context.Context, id int, oldTeam, newTeam string) error {
			return client.Del(ctx, userKey(id), teamKey(oldTeam), teamKey(newTeam)).Err()
		},
	})
}
