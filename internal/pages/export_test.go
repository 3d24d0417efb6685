package pages

import "github.com/rs/zerolog"

// BuildOf is buildOf.
var BuildOf = buildOf

// NewComparison returns a function that compares one group with that of a member.
func NewComparison(log zerolog.Logger) func(member string, here, there GroupSettings) {
	c := &comparer{log: log, logged: map[difference]string{}}
	return func(member string, here, there GroupSettings) {
		c.note(member, differences(map[string]GroupSettings{"g": here}, map[string]GroupSettings{"g": there}))
	}
}

// OwnHot returns a function that returns the Hot of a node.
var OwnHot = ownHot

// SlowWritesOf adds up the slow writes of members.
var SlowWritesOf = slowWritesOf

// ProblemsOf merges the problems of members.
var ProblemsOf = problemsOf

// OnlyRelays names the members whose stop would separate two others.
var OnlyRelays = onlyRelays
