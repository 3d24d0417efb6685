package keylist

import (
	"encoding/csv"
	"encoding/json"
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"
)

const remedy = "export one column of keys as CSV, or end each key with a NUL byte and use --null"

var (
	errColumns  = errors.New("found several columns, or a comma, semicolon, tab or bar outside quotes; " + remedy)
	errQuotes   = errors.New("the quotes are not those of a CSV field; " + remedy)
	errJSON     = errors.New("found JSON instead of a key; " + remedy)
	errEncoding = errors.New("the text is not UTF-8; save the list as UTF-8, or use --null if its keys end with NUL bytes")
)

// separators are the characters that exporters put between columns.
const separators = ",;\t|"

// byteOrderMark begins some lists. A list that was joined from several has it on several lines.
const byteOrderMark = "\ufeff"

// otherQuotes matches a string as SQL writes it, or as a spreadsheet does to keep leading zeros.
var otherQuotes = regexp.MustCompile(`^('.*'|=".*"),?$`)

// column reads the lines of a list as a CSV file of one column (RFC 4180). Any text is a valid key,
// and invalidating a wrong one succeeds. So a line that may mean something else is an error.
type column struct {
	isTable bool // the name of the file says so
	isPlain bool // a line has had no separator, so the list is no table, and keys may contain them
}

func newColumn(file string) *column {
	ext := strings.ToLower(filepath.Ext(file))
	return &column{isTable: ext == ".csv" || ext == ".tsv"}
}

// parse returns the key on a line, or "" if the line is blank.
func (c *column) parse(line string) (string, error) {
	line = strings.TrimSpace(strings.TrimPrefix(line, byteOrderMark))
	if c.isTable {
		line = strings.TrimRight(line, separators) // spreadsheets export empty cells
	}
	switch {
	case line == "":
		return "", nil
	case !utf8.ValidString(line) || strings.Contains(line, "\x00"):
		return "", errEncoding
	case line[0] == '"':
		return unquote(line)
	case otherQuotes.MatchString(line):
		return "", errQuotes
	case isJSON(line):
		return "", errJSON
	case !strings.ContainsAny(line, separators):
		c.isPlain = c.isPlain || (!c.isTable && !isRule(line))
	case !c.isPlain:
		return "", errColumns
	}
	return line, nil
}

func unquote(line string) (string, error) {
	fields, err := csv.NewReader(strings.NewReader(line)).Read()
	switch {
	case err != nil:
		return "", errQuotes
	case len(fields) > 1:
		return "", errColumns
	}
	return fields[0], nil
}

// isJSON reports whether a line is an array or an object, or begins one.
func isJSON(line string) bool {
	isOpened := line[0] == '[' || line[0] == '{'
	return isOpened && (len(line) == 1 || json.Valid([]byte(line)))
}

// isRule reports whether a line is a border of a table, as SQL shells print it.
func isRule(line string) bool { return strings.Trim(line, "+-") == "" }

// Line returns a line, without its end, from which Run reads a key in any list. It quotes the key
// only if necessary. The key must be UTF-8 without control characters.
func Line(key string) string {
	var first column
	if read, err := first.parse(key); err == nil && read == key {
		return key
	}
	return `"` + strings.ReplaceAll(key, `"`, `""`) + `"`
}
