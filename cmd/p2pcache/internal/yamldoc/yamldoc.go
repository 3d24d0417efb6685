// Package yamldoc parses the YAML files that people write, and says where a mistake is.
package yamldoc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Parse returns the content of the only document in text, which is UTF-8. It returns nil if there
// is none. Merge keys are replaced by what they stand for. Errors begin with the line of the
// mistake if it has one.
func Parse(text []byte) (*yaml.Node, error) {
	if err := checkCharacters(text); err != nil {
		return nil, err
	}
	docs, err := decode(text)
	if err != nil {
		return nil, explainVariable(explain(err, text), text)
	}
	if err := checkSpaces(docs, text); err != nil {
		return nil, err
	}
	switch {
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

// bareVariable matches a line with a ${NAME} without quotes inside [ ] or { }.
var bareVariable = regexp.MustCompile(`(?m)^[^#'"\n]*\s[\[{][^#'"\n]*\$\{`)

// explainVariable adds a hint to err if the parser has taken the brace of a variable for YAML.
func explainVariable(err error, text []byte) error {
	at := bareVariable.FindIndex(text)
	if at == nil {
		return err
	}
	line := 1 + bytes.Count(text[:at[1]], []byte("\n"))
	return fmt.Errorf("%w (line %d: inside [ ] or { }, write '${NAME}' in quotes)", err, line)
}

// checkCharacters refuses what is no text in UTF-8.
func checkCharacters(text []byte) error {
	for line := 1; len(text) > 0; {
		r, size := utf8.DecodeRune(text)
		switch {
		case r == utf8.RuneError && size == 1:
			return fmt.Errorf("line %d: invalid UTF-8 byte 0x%X; save the file as UTF-8", line, text[0])
		case r == '\n':
			line++
		case r != '\t' && r != '\r' && r != '\u0085' && unicode.IsControl(r):
			return fmt.Errorf("line %d: found the control character %U; remove it", line, r)
		}
		text = text[size:]
	}
	return nil
}

// CheckEscapes refuses a text in double quotes whose escapes give control characters. It was
// probably a path such as "C:\temp".
func CheckEscapes(n *yaml.Node) error {
	if n.Style&yaml.DoubleQuotedStyle != 0 && strings.ContainsFunc(strings.TrimSpace(n.Value), unicode.IsControl) {
		return errors.New(`the YAML string contains control characters: in double quotes, \t is a tab and \n a newline; use single quotes, as in 'C:\temp'`)
	}
	return nil
}
