// Package nodetree parses the text of PostgreSQL's type pg_node_tree, in which the server stores
// the analyzed queries of views and functions.
//
// A node is {KIND :field value ...}, and a list is (value ...). Any other value is one token, in
// which a backslash escapes the next byte. The token <> is null. A datum is its length, followed by
// its bytes in brackets.
package nodetree

import (
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
)

// Node is a node, a list or a token. A nil *Node is null, and its methods return zero values.
type Node struct {
	kind     string   // empty for a list or a token
	names    []string // of the fields of a node
	children []*Node  // the values of these fields, or the items of a list
	text     string   // of a token, with its escapes; or the bytes of a datum
}

// Kind returns the kind of a node, such as "QUERY".
func (n *Node) Kind() string {
	if n == nil {
		return ""
	}
	return n.kind
}

// Field returns the value of a field, or nil if there is none.
func (n *Node) Field(name string) *Node {
	for field, value := range n.Fields() {
		if field == name {
			return value
		}
	}
	return nil
}

// Fields yields the names and values of a node's fields.
func (n *Node) Fields() iter.Seq2[string, *Node] {
	return func(yield func(string, *Node) bool) {
		if n == nil {
			return
		}
		for i, name := range n.names {
			if !yield(name, n.children[i]) {
				return
			}
		}
	}
}

// Children returns the items of a list, or the values of a node's fields.
func (n *Node) Children() []*Node {
	if n == nil {
		return nil
	}
	return n.children
}

// Text returns a token, or the bytes of a datum.
func (n *Node) Text() string {
	if n == nil {
		return ""
	}
	return n.text
}

// Int returns a field that is a number, or 0.
func (n *Node) Int(field string) int {
	number, _ := strconv.Atoi(n.Field(field).Text())
	return number
}

// OID returns a field that is an OID, or 0.
func (n *Node) OID(field string) uint32 {
	oid, _ := strconv.ParseUint(n.Field(field).Text(), 10, 32)
	return uint32(oid)
}

// Is reports whether a field is true.
func (n *Node) Is(field string) bool { return n.Field(field).Text() == "true" }

// Walk calls visit for n and for all nodes below it, parents first. It skips what is below a node
// for which visit returns false. It does not call visit for lists and tokens.
func (n *Node) Walk(visit func(*Node) bool) {
	if n.Kind() != "" && !visit(n) {
		return
	}
	for _, child := range n.Children() {
		child.Walk(visit)
	}
}

// Parse parses one value.
func Parse(text string) (*Node, error) {
	p := parser{rest: text}
	n := p.value(p.next())
	if p.next() != "" {
		p.fail(errors.New("unexpected text after the last node"))
	}
	if p.err != nil {
		return nil, fmt.Errorf("failed to read the query's parse tree: %w", p.err)
	}
	return n, nil
}

const (
	spaces   = " \n\t"
	brackets = "(){}"
)

type parser struct {
	rest string
	err  error // the first one
}

// fail also ends the input, and so all loops.
func (p *parser) fail(err error) {
	if p.err == nil {
		p.err, p.rest = err, ""
	}
}

// next returns the next token, or "" at the end.
func (p *parser) next() string {
	p.rest = strings.TrimLeft(p.rest, spaces)
	end := 0
	for end < len(p.rest) && strings.IndexByte(spaces+brackets, p.rest[end]) < 0 {
		if p.rest[end] == '\\' {
			end++
		}
		end++
	}
	end = min(max(end, 1), len(p.rest))
	token := p.rest[:end]
	p.rest = p.rest[end:]
	return token
}

func (p *parser) value(first string) *Node {
	switch first {
	case "{":
		return p.node()
	case "(":
		return p.list()
	case "<>":
		return nil
	case "", ")", "}":
		p.fail(fmt.Errorf("expected a node, list or scalar, got %q", first))
		return nil
	}
	return &Node{text: first}
}

// node tells names from values by their position, because an alias may begin with a colon too.
func (p *parser) node() *Node {
	n := &Node{kind: p.next()}
	for token := p.next(); token != "}" && p.err == nil; token = p.next() {
		name, isName := strings.CutPrefix(token, ":")
		if !isName {
			p.fail(fmt.Errorf("expected a field name in node %s, got %q", n.kind, token))
		}
		value := p.value(p.next())
		if name == "constvalue" && value != nil {
			value = p.datum(value.text)
		}
		n.names = append(n.names, name)
		n.children = append(n.children, value)
	}
	return n
}

func (p *parser) list() *Node {
	n := &Node{}
	for token := p.next(); token != ")" && p.err == nil; token = p.next() {
		n.children = append(n.children, p.value(token))
	}
	return n
}

// datum returns all bytes in the brackets. A type that is passed by value has more than its length.
func (p *parser) datum(length string) *Node {
	if _, err := strconv.Atoi(length); err != nil || p.next() != "[" {
		p.fail(errors.New("malformed constant: expected its length and its bytes in brackets"))
	}
	var bytes []byte
	for token := p.next(); token != "]" && p.err == nil; token = p.next() {
		b, err := strconv.Atoi(token) // signed on some platforms
		if err != nil {
			p.fail(err)
		}
		bytes = append(bytes, byte(b))
	}
	return &Node{text: string(bytes)}
}
