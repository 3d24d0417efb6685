package main_test

import (
	"fmt"
	"strings"
	"testing"
)

// Each space of the file is replaced in turn, and then each run of spaces.
func TestANoBreakSpaceInTheConfigurationIsHarmlessOrNamed(t *testing.T) {
	const good = `name: a # the member
# The groups.
zone: west
join:
  - 127.0.0.1:1
  - 127.0.0.1:2 # a seed
groups:
  files: {size: 8MiB, origin: none}
  pages:
    # Its size.
    size: 8MiB
    origin:
      url: http://127.0.0.1:1/{key}
      headers:
        X-Tenant: one
`
	check := func(text string) result {
		path := file(t, "conf.yaml", text)
		got := p2p("", "config", "check", path)
		got.out = strings.ReplaceAll(got.out, path, "")
		return got
	}
	want := check(good)
	if want.code != 0 {
		t.Fatal(want.err)
	}
	for at, char := range good {
		if char != ' ' {
			continue
		}
		run := len(good[at:]) - len(strings.TrimLeft(good[at:], " "))
		for _, spaces := range []int{1, run} {
			text := good[:at] + strings.Repeat("\u00a0", spaces) + good[at+spaces:]
			got := check(text)
			named := fmt.Sprintf("line %d: found a no-break space", 1+strings.Count(good[:at], "\n"))
			if got != want && !strings.Contains(got.err, named) {
				t.Errorf("%+q\ngives the error %q, want %q or the same settings", text, got.err, named)
			}
		}
	}
}
