package yamldoc

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Text from a web page often has no-break spaces. They look like plain ones, but YAML takes them
// for letters. So they join a key to its value, or move a line into another mapping, often without
// an error. A document must therefore mean what it looks like: the same as with plain spaces.

var (
	// oddSpace matches any Unicode space but the plain one.
	oddSpace = regexp.MustCompile(`[^\P{Zs} ]`)

	// unquotedSpace matches a line with an odd space outside of quotes and comments. Its group is
	// that space.
	unquotedSpace = regexp.MustCompile(`^(?:'[^']*'|"[^"]*"|[^#'"])*?(` + oddSpace.String() + `)`)
)

// checkSpaces returns an error if an odd space changes the meaning of the documents in text.
func checkSpaces(docs []*yaml.Node, text []byte) error {
	if !oddSpace.Match(text) {
		return nil
	}
	seen, err := decode(oddSpace.ReplaceAll(text, []byte(" ")))
	if err != nil {
		return nil //nolint:nilerr // it has no other meaning
	}
	parsed, meant := outline(nil, docs, 0), outline(nil, seen, 0)
	for i := range min(len(parsed), len(meant)) {
		if parsed[i].meaning != meant[i].meaning {
			return findSpace(text, min(parsed[i].line, meant[i].line))
		}
	}
	if len(parsed) != len(meant) {
		return findSpace(text, 1)
	}
	return nil
}

// element is a node without its children.
type element struct {
	meaning
	line int
}

type meaning struct {
	depth int
	kind  yaml.Kind
	words string // the value, with one plain space between its words
}

// outline appends the elements of some nodes and their descendants, in the order of the text.
func outline(all []element, nodes []*yaml.Node, depth int) []element {
	for _, n := range nodes {
		words := strings.Join(strings.Fields(n.Value), " ")
		all = append(all, element{meaning{depth, n.Kind, words}, n.Line})
		all = outline(all, n.Content, depth+1)
	}
	return all
}

// findSpace returns an error for the first odd space outside of quotes and comments from a line on.
// It returns nil if there is none.
func findSpace(text []byte, firstLine int) error {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		found := unquotedSpace.FindSubmatch(line)
		if number < firstLine || found == nil {
			continue
		}
		switch space := bytes.Runes(found[1])[0]; space {
		case '\u00a0', '\u2007', '\u202f':
			return fmt.Errorf("line %d: found a no-break space; replace it with a regular space", number)
		default:
			return fmt.Errorf("line %d: found the Unicode space %U; replace it with a regular space", number, space)
		}
	}
	return nil
}
