package pgmemo

import (
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

var clockWord = regexp.MustCompile(`(?i)\b(now|today|tomorrow|yesterday)\b`)

func (b *binding) refuseClock() error {
	for i, oid := range b.query.Params {
		if !analysis.IsTime(oid) {
			continue
		}
		// An argument that only the pool's own codecs can encode is no text.
		if text, _ := b.types.Encode(oid, pgx.TextFormatCode, b.args[i], nil); clockWord.Match(text) {
			return untracked("argument $%d depends on the current time; pass a fixed time that is part of the key", i+1)
		}
	}
	return nil
}

// errNoKey means that the text of a key, as the trigger would write it, is in doubt.
var errNoKey = errors.New("cannot determine from the SQL query's arguments which rows it reads")

// texts returns the canonical text of a parameter or a literal, or those of its elements. A null
// equals nothing, so it is left out. An argument is replaced only if it gives valid keys.
func (b *binding) texts(column analysis.Column, v analysis.Value) ([]string, error) {
	if v.Param == 0 {
		text, err := b.canonical(column, v.Literal, v.IsLower)
		return []string{text}, err
	}
	i := v.Param - 1
	encoded, err := b.encode(i, column.Kind, v.IsArray)
	if err != nil {
		return nil, errNoKey
	}
	if encoded == nil {
		b.args[i] = nil
		return nil, nil
	}
	texts := []string{string(encoded)}
	if v.IsArray {
		if texts, err = b.elements(column.Kind, encoded); err != nil {
			return nil, errNoKey
		}
	}
	for j := range texts {
		if texts[j], err = b.canonical(column, texts[j], v.IsLower); err != nil {
			return nil, err
		}
	}
	b.args[i] = string(encoded)
	return texts, nil
}

// encode returns the text of the value that the pool would send for an argument, or nil for a null.
// The formats may disagree: the text of a []byte is its bytes, and that of an integer with a String
// method is the result of that.
func (b *binding) encode(i int, kind analysis.Kind, isArray bool) ([]byte, error) {
	oid, arg := b.query.Params[i], b.args[i]
	if kind == analysis.Enum || kind == analysis.Citext { // pgx does not know their OIDs
		oid = pgtype.TextOID
		if isArray {
			oid = pgtype.TextArrayOID
		}
	}
	if !b.db.sendsBinary { // the pool does not know the type
		if text, err := b.types.Encode(0, pgx.TextFormatCode, arg, []byte{}); err == nil {
			return text, nil
		}
	}
	if b.prefersBinary(oid, arg) {
		if text, err := b.encodeViaBinary(oid, arg, isArray); err == nil {
			return text, nil
		}
	}
	return b.types.Encode(oid, pgx.TextFormatCode, arg, []byte{})
}

// prefersBinary has the rule of pgx.ExtendedQueryBuilder, which falls back to text.
func (b *binding) prefersBinary(oid uint32, arg any) bool {
	switch arg.(type) {
	case string, *string:
		return false
	}
	return b.db.sendsBinary && b.types.FormatCodeForOID(oid) == pgx.BinaryFormatCode
}

func (b *binding) encodeViaBinary(oid uint32, arg any, isArray bool) ([]byte, error) {
	binary, err := b.types.Encode(oid, pgx.BinaryFormatCode, arg, []byte{})
	if err != nil || binary == nil {
		return nil, err
	}
	var value any
	if isArray {
		var array pgtype.Array[any] // it keeps the dimensions
		err = b.types.Scan(oid, pgx.BinaryFormatCode, binary, &array)
		value = array
	} else {
		err = b.types.Scan(oid, pgx.BinaryFormatCode, binary, &value)
	}
	if err != nil {
		return nil, err
	}
	return b.types.Encode(oid, pgx.TextFormatCode, value, []byte{})
}

// bytesArray matches an array of bytea as pgx writes it.
var bytesArray = regexp.MustCompile(`^\{(("\\\\x[0-9a-f]*"|NULL),?)*\}$`)

// elements returns those of an array in text format that are not null.
func (b *binding) elements(kind analysis.Kind, array []byte) (texts []string, _ error) {
	var elements pgtype.FlatArray[pgtype.Text]
	if err := b.types.Scan(pgtype.TextArrayOID, pgx.TextFormatCode, array, &elements); err != nil {
		return nil, err
	}
	isBytes := kind == analysis.Bytes && bytesArray.Match(array)
	for _, e := range elements {
		// If a program has written the array by hand, the server may trim or unescape more than pgx.
		mayDiffer := e.String != strings.TrimSpace(e.String) || strings.Contains(e.String, `\`)
		if mayDiffer && !isBytes {
			return nil, errNoKey
		}
		if e.Valid {
			texts = append(texts, e.String)
		}
	}
	return texts, nil
}

// canonical returns a value as the triggers record it: see sql/keys.sql.
func (b *binding) canonical(column analysis.Column, text string, isLower bool) (string, error) {
	switch {
	case column.Kind == analysis.Citext || isLower:
		// Beyond ASCII, the result of lower depends on the server's locale and its version of Unicode.
		if !b.query.LowersASCII || !isASCII(text) {
			return "", errNoKey
		}
		return strings.ToLower(text), nil
	case !b.query.IsUTF8 && !isASCII(text): // all encodings of a server agree on ASCII
		return "", errNoKey
	}
	text, ok := canonicalText(column, text)
	if !ok {
		return "", errNoKey
	}
	return text, nil
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}

// canonicalText accepts only the formats that mean the same in all settings.
func canonicalText(column analysis.Column, text string) (_ string, ok bool) {
	switch column.Kind {
	case analysis.Enum:
		text, ok = column.Labels[text]
		return text, ok
	case analysis.Integer:
		number, err := strconv.ParseInt(text, 10, 64)
		return strconv.FormatInt(number, 10), err == nil
	case analysis.UUID:
		var id pgtype.UUID
		err := id.Scan(text)
		// pgx takes any byte for a hyphen, but the server also accepts hyphens in other places.
		isSame := strings.EqualFold(strings.ReplaceAll(id.String(), "-", ""), strings.ReplaceAll(text, "-", ""))
		return id.String(), err == nil && isSame
	case analysis.Boolean:
		value, err := strconv.ParseBool(text)
		return strconv.FormatBool(value)[:1], err == nil
	case analysis.Date:
		return canonicalDate(text)
	case analysis.Bytes:
		digits, isHex := strings.CutPrefix(text, `\x`)
		data, err := hex.DecodeString(digits)
		return hex.EncodeToString(data), isHex && err == nil
	}
	return text, true
}

// isoDate also matches the time that pgx appends if it does not know the type. A date ignores it.
var isoDate = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)([ T]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-][\d:]+)?)?$`)

// The binary format of a date is the number of days since dateEpoch.
var dateEpoch = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)

func canonicalDate(text string) (_ string, ok bool) {
	const secondsPerDay = 24 * 60 * 60
	match := isoDate.FindStringSubmatch(text)
	if match == nil {
		return "", false
	}
	date, err := time.Parse(time.DateOnly, match[1])
	days := (date.Unix() - dateEpoch.Unix()) / secondsPerDay
	return fmt.Sprintf("%08x", uint32(days)), err == nil
}

// inputText turns a canonical text into one that the server reads as that value.
func inputText(column analysis.Column, text string) string {
	switch column.Kind {
	case analysis.Enum: // if the label is new, the analysis is outdated, and so is the value
		for label, recorded := range column.Labels {
			if recorded == text {
				return label
			}
		}
	case analysis.Bytes:
		return `\x` + text
	case analysis.Date:
		days, _ := strconv.ParseUint(text, 16, 32) // it fails only if DDL has outdated the value
		return dateEpoch.AddDate(0, 0, int(int32(days))).Format(time.DateOnly)
	}
	return text
}
