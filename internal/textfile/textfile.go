// Package textfile reads text files in the encodings in which editors and shells save them: UTF-8,
// and UTF-16 with a byte order mark.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader returns a reader of the text in r. If that begins with a byte order mark, it is decoded
// to UTF-8 and the mark is left out. Other bytes stay as they are. Each line can be read as soon as
// it has arrived.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, &lineDecoder{Transformer: unicode.BOMOverride(transform.Nop)})
}

// lineDecoder passes on a first line of two bytes, such as "1\n". BOMOverride alone would wait for
// a third byte.
type lineDecoder struct {
	transform.Transformer
	started bool // some input has been consumed
}

// Transform implements transform.Transformer.
func (d *lineDecoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	isShortLine := !d.started && len(src) == 2 && (src[1] == '\n' || src[1] == '\r')
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF || isShortLine)
	d.started = d.started || nSrc > 0
	return nDst, nSrc, err
}

// Decode returns the text of a file as [NewReader] does, but without any byte order mark: files
// that were joined have them in the middle. It fails rather than return other text than was saved,
// because keys are derived from the result.
func Decode(raw []byte) ([]byte, error) {
	text, err := io.ReadAll(NewReader(bytes.NewReader(raw)))
	if err != nil {
		return nil, err
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errors.New("file contains NUL bytes; save it as UTF-8 text, or as UTF-16 with a byte order mark")
	}
	replacement := []byte("\uFFFD") // the decoder's output for invalid UTF-16
	if bytes.Count(text, replacement) > bytes.Count(raw, replacement) {
		return nil, errors.New("file contains invalid UTF-16; save it as UTF-8 text")
	}
	return bytes.ReplaceAll(text, []byte("\uFEFF"), nil), nil
}

// Read is [os.ReadFile], but fails if there are more than maxBytes, as in /dev/zero. Errors are a
// [*fs.PathError].
func Read(path string, maxBytes int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	raw, err := io.ReadAll(io.LimitReader(file, maxBytes+1))
	if int64(len(raw)) > maxBytes {
		cause := fmt.Errorf("the file exceeds the size limit of %d bytes", maxBytes)
		return nil, &fs.PathError{Op: "read", Path: path, Err: cause}
	}
	return raw, err
}
