// Package groupcachehook lets package groupcache tell a node about its HTTP pool.
package groupcachehook

import "context"

// Pool is the pool of a node. It is safe for concurrent use.
type Pool interface {
	// Hosts returns the IP addresses or names of the pool's peers. Without a secret, the node takes
	// writes only from these, from its members, and from clients with the token.
	Hosts() []string

	// ServeGet answers a Get in groupcache's protocol. It returns false to leave that to the node.
	ServeGet(ctx context.Context, group, key string) (value []byte, served bool, err error)

	// AfterWrite invalidates what the pool has cached outside of its nodes. It is called when the
	// node has finished a write, which must not succeed if AfterWrite fails.
	AfterWrite(ctx context.Context, w Write) error
}

// Write describes a finished write of any kind.
type Write struct {
	Group     string
	Keys      []string
	IsPrefix  bool // Keys has one prefix, which is empty for a purge
	HasFailed bool
}

// Setting is embedded in node.Config. It has no exported name, so it adds nothing to that API.
type Setting struct{ pool Pool }

func (s *Setting) poolSetting() *Setting { return s }

// Config is a *node.Config.
type Config interface{ poolSetting() *Setting }

// Use makes a node that of a pool.
func Use(c Config, pool Pool) { c.poolSetting().pool = pool }

// Of returns what Use has got, or nil if the node has no pool.
func Of(c Config) Pool { return c.poolSetting().pool }
