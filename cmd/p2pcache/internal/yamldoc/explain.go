package yamldoc

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
)

// causes are mistakes that cannot be seen in an editor. If one is in the text, it is the cause of
// an error that the parser may find elsewhere.
var causes = []struct {
	text *regexp.Regexp
	says string
}{
	{regexp.MustCompile(`(?m)^ *\t\s*[^\s#]`), "YAML does not allow tabs for indentation; use spaces"},
	{regexp.MustCompile("(?m)^```"), "found a Markdown code fence (```); remove it"},
}

// explain adds the line to an error of the parser, and says what to do.
func explain(err error, text []byte) error {
	for _, c := range causes {
		if at := c.text.FindIndex(text); at != nil {
			return fmt.Errorf("line %d: %s", 1+bytes.Count(text[:at[0]], []byte("\n")), c.says)
		}
	}
	if spaceErr := findSpace(text, 1); spaceErr != nil {
		return spaceErr
	}
	cause := position.ReplaceAllString(err.Error(), "")
	if strings.HasPrefix(cause, "unknown anchor") { // it names the anchor, which may be a password
		cause = "a YAML alias refers to an undefined anchor; put a value that begins with * in quotes"
	}
	if strings.Contains(cause, "escape") {
		cause += `; a backslash in double quotes starts an escape sequence, so use single quotes, as in 'C:\dir'`
	}
	return fmt.Errorf("line %d: %s", failingLine(text), cause)
}

// position matches what the parser says before the cause. Its line is often that of the beginning
// of a mapping, and not that of the mistake.
var position = regexp.MustCompile(`^yaml: (line \d+: )?`)

// maxValueLines is how many lines of one value failingLine looks through, if the text has at most
// maxSearched bytes. That takes many times as long as parsing it.
const (
	maxValueLines = 20
	maxSearched   = 64 << 10
)

// failingLine returns the first line with which text can no longer be parsed. If a value goes on
// over several lines, that is its first line.
func failingLine(text []byte) int {
	lines := bytes.SplitAfter(text, []byte("\n"))
	valueLines := maxValueLines
	if len(text) > maxSearched {
		valueLines = 1
	}
	valid, broken := 0, len(lines) // the first lines that can be parsed, and that cannot
	for valid+1 < broken {
		middle := (valid + broken) / 2
		end, limit := middle, min(broken, middle+valueLines)
		for end < limit && !parses(lines[:end]) {
			end++
		}
		if end < limit {
			valid = end
		} else {
			broken = middle
		}
	}
	return broken
}

func parses(lines [][]byte) bool {
	_, err := decode(bytes.Join(lines, nil))
	return err == nil
}
