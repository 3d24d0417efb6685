// Package pool is what the pool of package groupcache needs of a node, and other programs do not.
package pool

// Use makes the node that a *node.Config describes that of a pool. Without a secret, such a node
// takes writes only from its members, and from clients with the token. hosts returns the IP
// addresses or names of the pool's peers, which count as members. Package node sets Use.
var Use func(config any, hosts func() []string)
