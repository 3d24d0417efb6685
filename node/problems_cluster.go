package node

import "fmt"

// clusterProblems returns the problems of this member's place in the cluster.
func clusterProblems(n *Node, s *Stats) (problems []Problem) {
	if n.standing.LacksQuorum() {
		problems = append(problems, Problem{
			Kind:     ProblemNoQuorum,
			Critical: true,
			Message:  fmt.Sprintf("no quorum: %d of the required %d members are reachable", s.Members, s.MinMembers),
			Remedy:   "start the missing members, or repair the network between them",
		})
	}
	return problems
}
