package analysis

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// firstUserOID is above the OIDs of all objects that come with PostgreSQL.
const firstUserOID = 16384

// IsUserDefined reports whether an object does not come with PostgreSQL.
func IsUserDefined(oid uint32) bool { return oid >= firstUserOID }

// errUnsettled means that an analysis does not count, because DDL may have overtaken it.
var errUnsettled = errors.New("concurrent DDL keeps changing the tables, types or functions that the query uses")

// catalog describes the objects of a statement, and those of its views and functions, by OID.
type catalog struct {
	trees      []*nodetree.Node // the statement's, and then those of these objects
	relations  map[uint32]*relation
	functions  map[uint32]*function
	types      map[uint32]dataType
	collations map[uint32]bool // whether it is deterministic

}

type relation struct {
	Name          string
	QualifiedName string // no temporary table can hide it
	Root          uint32
	Family        []uint32 // see p2pcache.family_of
	View          string   // its tree
	ReadsAs       uint32   // the role with whose privileges a view reads; 0: that of its reader

	HasRowSecurity bool
	IsWatched      bool
	Problem        string // see p2pcache.why_untracked
	Spec           spec
	Columns        map[int]column    // see p2pcache.key_columns, also for the numbers
	Uniques        [][]int           // the columns of each unique index
	IndexedFirst   []int             // the first column of each index that has all rows
	Attributes     map[int]attribute // all columns, by number
	KnownMasks     []int64           // those of the shapes that are recorded already

	view *nodetree.Node
}

// spec says what the triggers of a table record: see p2pcache.active_spec.
type spec struct {
	Columns []string
	Keys    [][]string
}

type column struct {
	Name      string
	Kind      Kind
	IsWatched bool              // the triggers record it, in the form that its present type needs
	Labels    map[string]string // see Column.Labels

	TextSQL string // see p2pcache.code_for_value
	Schema  string // that has its equality operator; empty for pg_catalog

	// These are as ANALYZE has estimated them; 0: unknown.
	RowsPerValue float64
	MostRows     float64 // of one value
}

// hasCommonValue reports whether an index on a column may find many rows for some values, however
// few it finds for others.
func (c column) hasCommonValue() bool {
	const manyRows = 1000
	return c.MostRows > manyRows
}

// attribute is any column.
type attribute struct {
	Name       string
	Identifier string // in SQL
	Mask       int64  // see p2pcache.column_masks
	IsReadable bool   // by the session's role, which a view does not need
}

// attributeOf returns the attribute that one of the Columns reads.
func (r *relation) attributeOf(number int) attribute { return r.Attributes[max(number, -number)] }

type dataType struct {
	Base   uint32            // of a domain, or else the type itself
	Kind   Kind              // also of an array of such values
	Labels map[uint32]string // of an enum, by their OIDs
}

type function struct {
	Name        string
	Volatility  string // "i", "s" or "v"
	IsAggregate bool
	IsNative    bool   // it is in C, or is an aggregate of immutable functions in C
	Body        string // its tree, if it has a body in standard SQL
	Defaults    string // the tree of the defaults of its arguments
	ReadsAs     uint32 // its owner if it is SECURITY DEFINER, or else 0

	trees []*nodetree.Node // of Body and Defaults
}

//go:embed catalog.sql
var catalogSQL string

// references are the OIDs in some trees.
type references struct{ relations, functions, types, collations []uint32 }

// readCatalog describes the objects of a tree, and follows the definitions of views and functions.
func readCatalog(ctx context.Context, conn *pgx.Conn, tree *nodetree.Node) (*catalog, error) {
	c := &catalog{
		trees:      []*nodetree.Node{tree},
		relations:  make(map[uint32]*relation),
		functions:  make(map[uint32]*function),
		types:      make(map[uint32]dataType),
		collations: make(map[uint32]bool),
	}
	for done := 0; done < len(c.trees); {
		unknown := c.unknownIn(c.trees[done:])
		done = len(c.trees)
		if err := c.add(ctx, conn, unknown); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c *catalog) unknownIn(trees []*nodetree.Node) (refs references) {
	visit := func(n *nodetree.Node) bool {
		for field := range n.Fields() {
			switch oid := n.OID(field); {
			case oid == 0:
			case field == "relid":
				refs.relations = appendUnknown(refs.relations, c.relations, oid)
			case isFunctionField(field):
				refs.functions = appendUnknown(refs.functions, c.functions, oid)
			case isTypeField(field):
				refs.types = appendUnknown(refs.types, c.types, oid)
			case field == "inputcollid":
				refs.collations = appendUnknown(refs.collations, c.collations, oid)
			}
		}
		return true
	}
	for _, tree := range trees {
		tree.Walk(visit)
	}
	return refs
}

func isFunctionField(name string) bool {
	return name == "funcid" || name == "opfuncid" || name == "aggfnoid" || name == "winfnoid"
}

func isTypeField(name string) bool {
	switch name {
	case "vartype", "consttype", "paramtype", "array_typeid", "row_typeid", "typeId":
		return true
	}
	return strings.HasSuffix(name, "resulttype")
}

func appendUnknown[V any](oids []uint32, known map[uint32]V, oid uint32) []uint32 {
	if _, ok := known[oid]; ok || slices.Contains(oids, oid) {
		return oids
	}
	return append(oids, oid)
}

// add adds some objects, with their trees.
func (c *catalog) add(ctx context.Context, conn *pgx.Conn, refs references) error {
	text, err := transact(ctx, conn, commit, catalogSQL, refs.relations, refs.functions, refs.types, refs.collations)
	if err != nil {
		return err
	}
	var found struct {
		Relations  map[uint32]*relation
		Functions  map[uint32]*function
		Types      map[uint32]dataType
		Collations map[uint32]bool
	}
	if err := json.Unmarshal(text, &found); err != nil {
		return err
	}
	if len(found.Relations) < len(refs.relations) || len(found.Functions) < len(refs.functions) {
		return errUnsettled
	}
	maps.Copy(c.relations, found.Relations)
	maps.Copy(c.functions, found.Functions)
	maps.Copy(c.types, found.Types)
	maps.Copy(c.collations, found.Collations)

	for _, oid := range refs.relations {
		r := c.relations[oid]
		if r.view, err = c.addTree(r.View); err != nil {
			return err
		}
	}
	for _, oid := range refs.functions {
		f := c.functions[oid]
		for _, text := range []string{f.Body, f.Defaults} {
			tree, err := c.addTree(text)
			if err != nil {
				return err
			}
			f.trees = append(f.trees, tree)
		}
	}
	return nil
}

// addTree returns nil if text is empty.
func (c *catalog) addTree(text string) (*nodetree.Node, error) {
	if text == "" {
		return nil, nil
	}
	tree, err := nodetree.Parse(text)
	if err == nil {
		c.trees = append(c.trees, tree)
	}
	return tree, err
}

// roles returns those with whose privileges a statement reads.
func (c *catalog) roles(s *statement) []uint32 {
	roles := []uint32{s.role}
	for _, r := range c.relations {
		roles = append(roles, r.ReadsAs)
	}
	for _, f := range c.functions {
		roles = append(roles, f.ReadsAs)
	}
	return slices.DeleteFunc(sortedSet(roles), func(role uint32) bool { return role == 0 })
}

// guarded returns the tables with row security.
func (c *catalog) guarded() (tables []uint32) {
	for oid, r := range c.relations {
		if r.HasRowSecurity {
			tables = append(tables, oid)
		}
	}
	return tables
}
