package yamldoc

import (
	"errors"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// maxMerged limits how many entries merge keys may add to a document. Without a limit, a small file
// could expand to any size.
const maxMerged = 100_000

// merger replaces merge keys (<<) by the entries of the mappings that they refer to.
type merger struct {
	done   map[*yaml.Node]bool // false while the node is visited
	merged int                 // entries that were added
}

func newMerger() *merger { return &merger{done: map[*yaml.Node]bool{}} }

// visit replaces the merge keys in n and in all that it contains.
func (m *merger) visit(n *yaml.Node) error {
	if done, seen := m.done[n]; seen {
		if !done {
			return fmt.Errorf("line %d: a YAML merge key (<<) refers to the mapping that contains it", n.Line)
		}
		return nil
	}
	m.done[n] = false
	for _, child := range n.Content {
		if err := m.visit(child); err != nil {
			return err
		}
	}
	if n.Kind == yaml.MappingNode {
		if err := m.merge(n); err != nil {
			return err
		}
	}
	m.done[n] = true
	return nil
}

func (m *merger) merge(mapping *yaml.Node) error {
	var own, merged []*yaml.Node // keys and values in turn
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		key, value := mapping.Content[i], mapping.Content[i+1]
		if key.ShortTag() != "!!merge" {
			own = append(own, key, value)
			continue
		}
		entries, err := m.entries(value)
		if err != nil {
			return err
		}
		merged = append(merged, entries...)
	}
	if len(own) == len(mapping.Content) {
		return nil
	}
	mapping.Content = appendNew(own, merged)
	return nil
}

// entries returns the keys and values of the mappings that a merge key refers to.
func (m *merger) entries(value *yaml.Node) (entries []*yaml.Node, err error) {
	sources := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		sources = value.Content
	}
	for _, source := range sources {
		if source.Kind == yaml.AliasNode {
			source = source.Alias
		}
		if source.Kind != yaml.MappingNode {
			return nil, fmt.Errorf("line %d: a YAML merge key (<<) must refer to a mapping, such as *name", value.Line)
		}
		if err := m.visit(source); err != nil {
			return nil, err
		}
		if m.merged += len(source.Content) / 2; m.merged > maxMerged {
			return nil, errors.New("the file is too large after expanding YAML merge keys (<<); merge fewer or smaller mappings")
		}
		entries = append(entries, source.Content...)
	}
	return entries, nil
}

// appendNew appends the entries whose keys are not in own yet. Among entries with the same key, the
// first one counts.
func appendNew(own, entries []*yaml.Node) []*yaml.Node {
	known := map[string]bool{}
	for i := 0; i < len(own); i += 2 {
		known[own[i].Value] = true
	}
	for i := 0; i < len(entries); i += 2 {
		if key := entries[i].Value; !known[key] {
			known[key] = true
			own = append(own, entries[i], entries[i+1])
		}
	}
	return own
}
