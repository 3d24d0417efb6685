package config

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/units"
	"github.com/p2pcache/p2pcache/internal/setting"
)

// parsed is a flag value that is parsed by a function. So a wrong value gives the same helpful
// error from the command line, the environment and a file.
type parsed[T any] struct {
	to    *T
	parse func(string) (T, error)
	kind  string // name of the argument in help texts
	text  string // as given, or the default
	sets  int    // calls of Set
}

// ParsedVar returns a flag value that is stored in to. *to must already hold the default, and text
// is its textual form.
func ParsedVar[T any](to *T, text, kind string, parse func(string) (T, error)) *parsed[T] {
	return &parsed[T]{to: to, parse: parse, kind: kind, text: text}
}

// Set parses text and stores the result. Blanks around the text are left out.
func (p *parsed[T]) Set(text string) error {
	text = strings.TrimSpace(text)
	v, err := p.parse(text)
	if err != nil {
		return err
	}
	*p.to, p.text = v, text
	p.sets++
	return nil
}

func (p *parsed[T]) isRepeated() bool { return p.sets > 1 }

// String returns the text that was parsed.
func (p *parsed[T]) String() string { return p.text }

// Type returns the name of the argument in help texts.
func (p *parsed[T]) Type() string { return p.kind }

// AddText adds a flag that takes a text. Blanks around the text are left out. The words have a
// meaning of their own, and are accepted in any letter case.
func AddText(flags *pflag.FlagSet, to *string, name, usage string, words ...string) {
	parse := func(text string) (string, error) { return foldWords(text, words), nil }
	flags.Var(ParsedVar(to, *to, "string", parse), name, usage)
}

// foldWords returns text in lower case if it is one of the words, and unchanged otherwise.
func foldWords(text string, words []string) string {
	if lower := strings.ToLower(strings.TrimSpace(text)); slices.Contains(words, lower) {
		return lower
	}
	return text
}

// textList is the value of a flag that takes several texts, separated by commas or blanks. The flag
// may be given more than once.
type textList struct{ to *[]string }

// Set adds the texts.
func (l textList) Set(text string) error { return l.add(setting.SplitList(text)) }

// Append adds one text. An empty one is left out.
func (l textList) Append(text string) error { return l.add([]string{text}) }

// Replace replaces all texts.
func (l textList) Replace(texts []string) error {
	*l.to = nil
	return l.add(texts)
}

func (l textList) add(texts []string) error {
	for _, text := range texts {
		if text = strings.TrimSpace(text); text != "" {
			*l.to = append(*l.to, text)
		}
	}
	return nil
}

// GetSlice returns the texts.
func (l textList) GetSlice() []string { return *l.to }

// String returns the texts in brackets.
func (l textList) String() string { return "[" + strings.Join(*l.to, ",") + "]" }

// Type returns the name of the argument in help texts.
func (l textList) Type() string { return "strings" }

// ParseNumber returns a parser of numbers from 0 to most.
func ParseNumber(most float64) func(string) (float64, error) {
	return func(text string) (float64, error) {
		n, err := strconv.ParseFloat(text, 64)
		if err != nil || math.IsNaN(n) || n < 0 || n > most {
			return 0, fmt.Errorf("must be a number from 0 to %g", most)
		}
		return n, nil
	}
}

// parseSize returns a parser of sizes from 1 byte to most.
func parseSize(most int64) func(string) (int64, error) {
	return func(text string) (int64, error) {
		n, err := units.ParseSize(text)
		if err != nil || n == 0 || n > uint64(most) {
			return 0, fmt.Errorf("must be a positive size such as 64MiB, up to %s (units: %s)", humanize.IBytes(uint64(most)), units.Sizes)
		}
		return int64(n), nil
	}
}

// minWithoutUnit is the smallest amount of memory that may be given without a unit, in bytes.
const minWithoutUnit = 64 << 10

// parseMemorySize parses an amount of memory of up to most bytes. A small number without a unit is
// refused, because it is probably in megabytes, as with memcached's -m.
func parseMemorySize(text string, most int64) (int64, error) {
	n, err := parseSize(most)(text)
	hasUnit := strings.ContainsFunc(setting.ExpandExponents(text), unicode.IsLetter)
	if err == nil && n < minWithoutUnit && !hasUnit {
		return 0, fmt.Errorf("a size under 64KiB needs a unit; write %dMiB for megabytes, as in memcached's -m, or %dB for bytes", n, n)
	}
	return n, err
}
