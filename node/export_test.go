package node

// InvalidateHere applies a removal that reaches no other member.
func (g *Group) InvalidateHere(key string) {
	g.keyState.Invalidate(g.space.Hash(key), key, 0, func(uint64) {})
}

// MemoryProblems returns the problems of a heap in a container, with the default GOGC.
func MemoryProblems(heap, goLimit, container float64) []Problem {
	return memoryProblems(heap, gcSettings{limit: goLimit, growth: 2}, memoryLimit{container, "the container"})
}
