package load

// Change changes a key as the writers do, and reports whether the cluster has confirmed it.
func (l *Load) Change(to Target, key int, set bool) bool { return l.change(to, key, set) }

// SendCommands sends some commands, as the load does over time.
func (l *Load) SendCommands(count int) {
	next := l.newCommander()
	for range count {
		next()
	}
}
