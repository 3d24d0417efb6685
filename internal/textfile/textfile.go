// Package textfile reads small text files, and decodes the encodings in which editors save them.
package textfile

import (
	"bytes"
	"errors"
	"unicode"

	utf "golang.org/x/text/encoding/unicode"
)

// Decode returns the text of a file as UTF-8, without byte order marks. Editors on Windows
// write them, and they may be in the middle if files were joined.
func Decode(raw []byte) (text []byte, err error) {
	switch {
	case bytes.HasPrefix(raw, []byte{0xff, 0xfe}), isASCIIIn16(raw, 0):
		raw, err = fromUTF16(raw, utf.LittleEndian)
	case bytes.HasPrefix(raw, []byte{0xfe, 0xff}), isASCIIIn16(raw, 1):
		raw, err = fromUTF16(raw, utf.BigEndian)
	}
	if bytes.IndexByte(raw, 0) >= 0 {
		return nil, errors.New("file contains NUL bytes; save it as UTF-8 text")
	}
	return bytes.ReplaceAll(raw, []byte("\uFEFF"), nil), err
}

func fromUTF16(raw []byte, order utf.Endianness) ([]byte, error) {
	text, err := utf.UTF16(order, utf.IgnoreBOM).NewDecoder().Bytes(raw)
	switch {
	case len(raw)%2 != 0:
		return nil, errors.New("file contains truncated UTF-16; save it as UTF-8 text")
	case err != nil || bytes.ContainsRune(text, unicode.ReplacementChar):
		return nil, errors.New("file contains invalid UTF-16; save it as UTF-8 text")
	}
	return text, nil
}

// isASCIIIn16 reports whether raw is ASCII text in UTF-16 without a byte order mark. at is 0 if the
// letters are at even offsets, and 1 if they are at odd ones. All other bytes are 0.
func isASCIIIn16(raw []byte, at int) bool {
	if len(raw) < surelyUTF16 || len(raw)%2 != 0 {
		return false
	}
	for i := 0; i < len(raw); i += 2 {
		if raw[i+at] == 0 || raw[i+at] > 127 || raw[i+1-at] != 0 {
			return false
		}
	}
	return true
}

// surelyUTF16 is how many bytes a text without a byte order mark must have to be taken for UTF-16.
// In a shorter one, there may be a NUL byte by accident.
const surelyUTF16 = 8
