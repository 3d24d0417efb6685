// Package integration tests running members and clusters of package node, one scenario in each
// test. It has no code but tests. Package simulation tests random histories instead.
//
// Most tests run in a [testing/synctest] bubble, on a network in memory. The files whose names
// begin with "setup" have what they share:
//
//   - setup_test.go: origins, keys and assertions.
//   - setup_simulation_test.go: clusters on the simulated network, with pauses and differing views.
//   - setup_fleet_test.go: clusters in which many members start and stop at once.
//   - setup_proxy_test.go: clusters behind proxies that record or alter the traffic.
//   - setup_internals_test.go: access to a member's components, to inject faults.
package integration
