// Package membership provides cluster membership and failure detection with the SWIM gossip
// protocol, on top of hashicorp/memberlist, and publishes the member list as ordered snapshots.
// There is no leader and no consensus: the members' views are eventually consistent.
//
// The API of this package may change in any release.
//
// Package [github.com/p2pcache/p2pcache/node] runs it for you. To use it directly, call [Start] on
// every member, and [Cluster.Join] with the gossip addresses of a few other members, the seeds:
//
//	c, err := membership.Start(membership.Config{
//		Name: "b", Bind: "10.0.0.2:7946", HTTPAddr: "10.0.0.2:9999", Key: key,
//		OnSnapshot: func(s membership.Snapshot) { log.Println(len(s.Members), "members") },
//	})
//	…
//	err = c.Join(ctx, "10.0.0.1:7946")
//
// A [Cluster] publishes a new [Snapshot] whenever a member joins, changes, drains, leaves or fails.
// Receive it in [Config.OnSnapshot], or poll [Cluster.Snapshot]. Call [Cluster.Leave] for a
// graceful shutdown; [Cluster.Close] looks like a crash to the others.
//
// # Identity
//
// A member is identified by its name. After a restart under the same name, even at another address,
// it is the same member with a new boot ID. If two live members use one name, the others keep the
// one that they knew first. The second learns of the conflict from [Cluster.Join] and
// [Snapshot.NameTaken], and must act as if it owned no keys.
//
// # Failure detection
//
// A [Profile] trades detection time against traffic. Each member also measures the delay of
// responses and of its own timers, and extends its timeouts and check intervals by a multiple of
// that lag, so that an overloaded machine is not declared dead.
//
// # Network partitions
//
// Partitions heal automatically: unlike plain memberlist, which forgets dead members, a Cluster
// keeps contacting its seeds and failed members until it is closed. Two clusters merge only through
// a seed, or if they were one cluster before. If a member of another cluster reuses the address of
// a failed member, it ignores messages meant for that member, even if it has the same label, key
// and name.
//
// # Cluster size
//
// Prefer clusters of up to 200 members, the largest size at which the whole cache was simulated.
// Gossip alone, without the cache, was measured with up to 1,000 members on a simulated network.
// Beyond five restarts a second, updates queue up.
package membership

// TestScale has the measured cost of gossip.
