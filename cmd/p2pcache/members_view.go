package main

import (
	"fmt"

	"github.com/dustin/go-humanize/english"

	"github.com/p2pcache/p2pcache/internal/pages"
)

// describeView returns a line about the view of the member self.
func describeView(self string, v *pages.View) string {
	text := fmt.Sprintf("View %d has %s, and its leader is %s.", v.Number, english.Plural(len(v.Members), "member", ""), v.Leader)
	if v.Number == 0 {
		text = self + " is in no view."
	}
	if len(v.WaitingFor) > 0 {
		text += fmt.Sprintf(" %s has no majority, and is waiting for %s.", self, firstOf(v.WaitingFor, ", "))
	}
	return text
}
