// Package simulation tests whole clusters with random histories. It has no code but tests.
//
// A seed chooses the members, the groups, what goes wrong and what the callers do. The members are
// real nodes on a simulated network, and time is simulated too, so that a history of some minutes
// takes about a second. A model of the promises judges every answer. It knows nothing of how a node
// keeps them. Apart from the model, some invariants are checked inside the nodes.
//
// In the second part of a history, many callers write the same keys at once. The calls on each key
// must be linearizable while all members answer. With -shared, only this part runs.
//
// Each history has one of three kinds of third part. Members with snapshots stop and start in any
// order (-restarts). Or they restart and join during an outage of the origin (-outage). Or callers
// use nested caches of package memo (-memo).
//
//	go test ./node/simulation -seed 7 -histories 100
//	scripts/simulate.sh --for 8h
package simulation
