// Package yamldoc parses a YAML file, expands its merge keys, and names the line of an error.
package yamldoc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Parse returns the content of the only document in text, which is UTF-8. It returns nil if there
// is none. Merge keys are replaced by what they stand for. Errors begin with the line of the
// mistake if it has one.
func Parse(text []byte) (*yaml.Node, error) {
	docs, err := decode(text)
	switch {
	case err != nil:
		return nil, fmt.Errorf("line %d: %s", lineOf(err, text), causeOf(err))
	case len(docs) == 0:
		return nil, nil
	case len(docs) > 1:
		return nil, fmt.Errorf("line %d: found a second YAML document; the file must contain only one", docs[1].Line)
	}
	top := docs[0].Content[0]
	return top, newMerger().visit(top)
}

// decode returns the first two documents in text. A mistake can end the first one early, and the
// parser reports it only when it looks for the second.
func decode(text []byte) (docs []*yaml.Node, err error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for range 2 {
		doc := new(yaml.Node)
		err := decoder.Decode(doc)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		docs = append(docs, doc)
	}
	return docs, nil
}

// lineOf returns how many lines of text it takes to cause err. The parser itself names no line for
// invalid characters and unknown anchors, and often names the start of the enclosing mapping.
func lineOf(err error, text []byte) int {
	lines := bytes.SplitAfter(text, []byte("\n"))
	return sort.Search(len(lines), func(n int) bool {
		_, prefixErr := decode(bytes.Join(lines[:n], nil))
		return prefixErr != nil && prefixErr.Error() == err.Error()
	})
}

// position matches what the parser says before the cause.
var position = regexp.MustCompile(`^yaml: (line \d+: )?`)

// causeOf returns an error of the parser without its position.
func causeOf(err error) string {
	cause := position.ReplaceAllString(err.Error(), "")
	if strings.HasPrefix(cause, "unknown anchor") {
		return "unknown anchor" // its name may be a password that begins with *
	}
	return cause
}
