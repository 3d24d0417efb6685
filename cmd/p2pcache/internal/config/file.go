package config

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/yamldoc"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/internal/textfile"
)

const (
	// maxConfigBytes limits the size of the file. The parser takes about 200 bytes of memory for
	// each word. 10,000 groups with origins of their own take less than half of the limit.
	maxConfigBytes = 4 << 20

	// maxRead limits how much is read of groups and origins, in bytes, and entryCost is added for
	// each key. Without a limit, a small file could expand to any number of keys through aliases.
	maxRead   = 32 << 20
	entryCost = 32

	// maxGroups limits the number of groups. An empty group takes 30 KiB.
	maxGroups = 10_000

	// maxProblems limits how many problems of a file are reported at once.
	maxProblems = 100
)

// fillFromFile sets the settings that have no value yet from a YAML file. The keys of the file are
// the names of the flags. Groups and origins may also be written as mappings, under groups and
// origin.
func (s *Settings) fillFromFile(flags *pflag.FlagSet, path string) error {
	text, err := readConfig(path)
	if err != nil {
		return mistake.Errorf("--%s: %w", FileFlag, err)
	}
	entries, err := parseFile(text)
	if err != nil {
		return mistake.Errorf("--%s %s: %w", FileFlag, path, err)
	}
	errs := []error{checkGroupKeys(path, entries)}
	for _, e := range entries {
		errs = append(errs, s.fillEntry(flags, path, e)...)
		if len(errs) > maxProblems {
			errs = append(errs[:maxProblems], mistake.Errorf("--%s %s: too many errors; fix those above to see the rest", FileFlag, path))
			break
		}
	}
	return errors.Join(errs...)
}

// readConfig returns the content of the file in UTF-8, or an error if it is too large.
func readConfig(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(textfile.NewReader(file), maxConfigBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxConfigBytes {
		return nil, fmt.Errorf("%s exceeds the size limit of %s for a configuration file", path, humanize.IBytes(maxConfigBytes))
	}
	return text, nil
}

func (s *Settings) fillEntry(flags *pflag.FlagSet, path string, e entry) []error {
	place := fmt.Sprintf("%s:%d: %s", path, e.line, withoutValue(e.key))
	isMapping := resolveAlias(e.value).Kind == yaml.MappingNode
	switch {
	case strings.HasPrefix(e.key, "x-"): // holds what others refer to, as in a file of Compose
		return nil
	case isMapping && (e.key == groupsKey || e.key == GroupKey):
		e.key = groupsKey
		return s.fillGroups(flags, path, e)
	case isMapping && e.key == OriginKey:
		return s.fillOrigin(flags, path, e)
	}
	f := flags.Lookup(e.key)
	if f == nil || e.key == FileFlag {
		return []error{mistake.Errorf("%s: %w", place, unknownName("setting", e.key, settingNames(flags)))}
	}
	given := f.Changed
	if err := s.fill(f, e); err != nil {
		return []error{mistake.Errorf("%s: %w", place, err)}
	}
	if !given {
		s.sources[f.Name] = place
	}
	return nil
}

// entry is a key of the file and its value.
type entry struct {
	key   string
	line  int
	value *yaml.Node
}

// parseFile returns the entries of a YAML document. The document must be a mapping or empty.
func parseFile(text []byte) ([]entry, error) {
	top, err := yamldoc.Parse(text)
	switch {
	case err != nil:
		return nil, err
	case top == nil, top.Kind == yaml.ScalarNode && top.Tag == "!!null":
		return nil, nil
	case top.Kind != yaml.MappingNode:
		return nil, fmt.Errorf("line %d: the file must be a YAML mapping of settings, such as listen: %s", top.Line, setting.DefaultListen)
	}
	return entriesOf(top, setting.Name)
}

// entriesOf returns the entries of a mapping. name turns keys that mean the same into one.
func entriesOf(mapping *yaml.Node, name func(string) string) ([]entry, error) {
	var entries []entry
	first := map[string]int{}
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		line, key := mapping.Content[i].Line, name(mapping.Content[i].Value)
		if before, repeated := first[key]; repeated {
			return nil, fmt.Errorf("line %d: duplicate YAML key %s, first defined on line %d", line, key, before)
		}
		first[key] = line
		entries = append(entries, entry{key, line, mapping.Content[i+1]})
	}
	return entries, nil
}

// fill sets the flag for the entry, unless it already has a value.
func (s *Settings) fill(f *pflag.Flag, e entry) error {
	value := resolveAlias(e.value)
	switch {
	case value.Kind == yaml.ScalarNode && value.Tag == "!!null":
		return errors.New("the setting has no value; set one, or remove the setting")
	case f.Changed:
		return nil
	case value.Kind == yaml.ScalarNode:
		v, err := expand(value.Value)
		if err != nil {
			return err
		}
		if len(v.used) > 0 {
			s.filled[f.Name] = v
		}
		return v.explain(SetFlag(f, v.text))
	case value.Kind == yaml.SequenceNode:
		return setList(f, value.Content)
	}
	return errors.New("must be a string, a number or a list")
}

// exampleOf shows the other form of a setting that need not be a list.
var exampleOf = map[string]string{GroupKey: ", such as pages=64MiB, or a mapping, such as pages: {size: 64MiB}"}

func setList(f *pflag.Flag, items []*yaml.Node) error {
	list, ok := f.Value.(pflag.SliceValue)
	if !ok {
		return errors.New("must be a single value, not a list")
	}
	var texts, written []string
	used := variables.Used{}
	for _, item := range items {
		item = resolveAlias(item)
		if item.Kind != yaml.ScalarNode {
			return fmt.Errorf("must be a list of strings%s", exampleOf[f.Name])
		}
		if item.Tag == "!!null" {
			continue
		}
		v, err := expand(item.Value)
		if err != nil {
			return err
		}
		texts, written = append(texts, v.text), append(written, v.written)
		maps.Copy(used, v.used)
	}
	f.Changed = true
	return errorAt(used.HideError(list.Replace(texts)), strings.Join(written, ", "))
}

// errorAt adds to err the text that it is about.
func errorAt(err error, text string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%.200q: %w", text, err)
}

func settingNames(flags *pflag.FlagSet) []string {
	names := slices.DeleteFunc(FlagNames(flags), func(name string) bool { return name == FileFlag })
	names = append(names, groupsKey)
	slices.Sort(names)
	return names
}
