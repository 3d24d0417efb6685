// Package membership keeps the list of a cluster's members and publishes it as ordered snapshots.
//
// Every member runs a [Cluster]. [Start] starts it, and [Cluster.Join] finds the other members
// through seeds. They detect failures and spread changes by gossip, with the SWIM protocol as
// hashicorp/memberlist implements it. A Cluster publishes a new [Snapshot] when a member joins,
// changes, drains, leaves or fails. The snapshots of all members become equal in the end. There is
// no leader.
//
// A member is identified by its name. If it restarts under its name, it is the same member with a
// new boot ID, even at another address. If two live members use one name, the other members keep
// the one that they knew first. The second one learns that from [Cluster.Join] and from [Snapshot],
// and must act as if it owned no keys.
//
// memberlist forgets dead members, so it does not heal a partition. A Cluster therefore keeps
// contacting its seeds, and members that have failed, until it is closed. Clusters merge only
// through a seed, or if they were one before. A member of another cluster that gets the address of
// a failed member ignores what is sent there, even with the same label, key and name.
//
// The members of a cluster also share epochs: named numbers that only grow. It does not matter in
// which order, how often or how late a member receives them. See [Cluster.RaiseEpoch].
//
// A member measures how late answers and its own timers are. It adds a multiple of this lag to its
// waits and to the pauses between its checks, so that a busy machine is not taken for a dead one.
//
// Churn limits the size of a cluster: more than five restarts a second queue up. Prefer clusters of
// up to a thousand members. TestScale has the measured cost of gossip.
package membership
