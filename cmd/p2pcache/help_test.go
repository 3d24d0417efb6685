package main_test

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestServeNamesHelpTopicsThatFitATerminal(t *testing.T) {
	for topic, want := range map[string]string{"origins": "no SQL origin", "memcached": "flush_all"} {
		if !strings.Contains(p2p("", "serve", "--help").out, "p2pcache help "+topic) {
			t.Errorf("serve --help does not name the topic %s", topic)
		}
		text := p2p("", "help", topic).out
		if !strings.Contains(text, want) {
			t.Errorf("help %s lacks %q:\n%s", topic, want, text)
		}
		for line := range strings.SplitSeq(text, "\n") {
			if utf8.RuneCountInString(line) > 130 {
				t.Errorf("help %s has a line of more than 130 columns: %s", topic, line)
			}
		}
	}
}
