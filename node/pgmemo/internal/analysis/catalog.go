package analysis

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// firstUserOID is above the OIDs of all objects that come with PostgreSQL.
const firstUserOID = 16384

// errDropped means that DDL has dropped an object since its statement was parsed.
var errDropped = errors.New("an object of the query was dropped")

// catalog describes the objects of a statement, and those of its views and functions, by OID.
type catalog struct {
	trees      []*nodetree.Node // the statement's, and then those of these objects
	relations  map[uint32]*relation
	functions  map[uint32]*function
	types      map[uint32]uint32 // the base type of a domain, or else the type itself
	collations map[uint32]bool   // whether it is deterministic
}

type relation struct {
	Name    string
	Root    uint32
	Family  []uint32 // see p2pcache.family
	Owner   uint32
	View    string // its tree
	Problem string
	Spec    spec
	Columns map[int]column // those that can be watched, by number

	view *nodetree.Node
}

// spec says what the triggers of a table record: see p2pcache.triggers.
type spec struct {
	Columns []string
	Keys    [][]string
}

type column struct {
	Name     string
	Kind     Kind
	IsUnique bool
	Distinct float64 // as ANALYZE has estimated it; 0: unknown
}

type function struct {
	Name        string
	Volatility  string // "i", "s" or "v"
	IsAggregate bool
	IsNative    bool   // it is in C, or is an aggregate of immutable functions in C
	Body        string // its tree, if it has a body in standard SQL
	Defaults    string // the tree of the defaults of its arguments

	trees []*nodetree.Node // of Body and Defaults
}

// In JSON, an OID would be a string. So they are cast to int8.
const catalogSQL = `SELECT jsonb_build_object(
'relations', (SELECT jsonb_object_agg(c.oid, jsonb_build_object(
  'name', c.oid::regclass::text,
  'root', coalesce(pg_partition_root(c.oid)::oid, c.oid)::int8,
  'family', ARRAY(SELECT p2pcache.family(c.oid)::int8),
  'owner', relowner::int8,
  'view', (SELECT ev_action::text FROM pg_rewrite
    WHERE ev_class = c.oid AND rulename = '_RETURN' AND relkind = 'v'),
  'problem', CASE WHEN relkind <> 'v' THEN p2pcache.problem(c.oid) END,
  'spec', p2pcache.spec(c.oid),
  'columns', (SELECT jsonb_object_agg(number, jsonb_build_object(
      'name', name, 'kind', kind,
      'isUnique', EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid
        AND indisunique AND indnkeyatts = 1 AND indkey[0] = number AND indpred IS NULL),
      'distinct', (SELECT max(greatest(n_distinct, -n_distinct * reltuples)) FROM pg_stats
        WHERE schemaname = nspname AND tablename = relname AND attname = name::name)))
    FROM p2pcache.watchable_columns(c.oid))))
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = ANY ($1::oid[])),
'functions', (SELECT jsonb_object_agg(p.oid, jsonb_build_object(
  'name', proname, 'volatility', provolatile,
  'isAggregate', prokind = 'a',
  'isNative', lanname IN ('c', 'internal') AND NOT EXISTS (
    SELECT FROM pg_aggregate, pg_proc part JOIN pg_language pl ON pl.oid = part.prolang
    WHERE aggfnoid = p.oid AND (part.provolatile <> 'i' OR pl.lanname NOT IN ('c', 'internal'))
      AND part.oid IN (aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn)),
  'body', CASE WHEN p.oid >= 16384 THEN prosqlbody::text END,
  'defaults', CASE WHEN p.oid >= 16384 THEN proargdefaults::text END))
  FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid = ANY ($2::oid[])),
'types', (SELECT jsonb_object_agg(oid, CASE typtype WHEN 'd' THEN typbasetype ELSE oid END::int8)
  FROM pg_type WHERE oid = ANY ($3::oid[])),
'collations', (SELECT jsonb_object_agg(oid, collisdeterministic)
  FROM pg_collation WHERE oid = ANY ($4::oid[])))::text`

// references are the OIDs in some trees.
type references struct{ relations, functions, types, collations []uint32 }

// readCatalog describes the objects of a tree, and follows the definitions of views and functions.
func readCatalog(ctx context.Context, conn *pgx.Conn, tree *nodetree.Node) (*catalog, error) {
	c := &catalog{
		trees:      []*nodetree.Node{tree},
		relations:  make(map[uint32]*relation),
		functions:  make(map[uint32]*function),
		types:      make(map[uint32]uint32),
		collations: make(map[uint32]bool),
	}
	for done := 0; done < len(c.trees); {
		unknown := c.unknownIn(c.trees[done:])
		done = len(c.trees)
		if err := c.read(ctx, conn, unknown); err != nil {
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
	case "vartype", "consttype", "paramtype", "array_typeid", "row_typeid":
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

// read adds some objects, with their trees.
func (c *catalog) read(ctx context.Context, conn *pgx.Conn, refs references) error {
	var text []byte
	err := conn.QueryRow(ctx, catalogSQL, unprepared, refs.relations, refs.functions, refs.types, refs.collations).Scan(&text)
	if err != nil {
		return err
	}
	var found struct {
		Relations  map[uint32]*relation
		Functions  map[uint32]*function
		Types      map[uint32]uint32
		Collations map[uint32]bool
	}
	if err := json.Unmarshal(text, &found); err != nil {
		return err
	}
	if len(found.Relations) < len(refs.relations) || len(found.Functions) < len(refs.functions) {
		return errDropped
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

// A result depends on the labels of an enum even if its tree names only a table or an array.
const registerSQL = `WITH RECURSIVE types(id) AS (
  SELECT unnest($4::oid[])
  UNION SELECT atttypid FROM pg_attribute WHERE attrelid = ANY ($1::oid[]) AND atttypid >= 16384
  UNION SELECT part FROM types JOIN pg_type ON oid = id, unnest(ARRAY[typelem, typbasetype]
    || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)
    || ARRAY(SELECT rngsubtype FROM pg_range WHERE id IN (rngtypid, rngmultitypid))) part
  WHERE part >= 16384
), objects(kind, id) AS (
  SELECT 'relation', unnest($1::oid[])
  UNION SELECT 'function', unnest($2::oid[])
  UNION SELECT 'role', unnest($3::oid[])
  UNION SELECT 'type', id FROM types WHERE id >= 16384
  UNION SELECT 'operators', 0)
SELECT p2pcache.register(array_agg(kind), array_agg(id), $5::name[]) FROM objects`

// register has the server record the definitions of all objects, and reports whether any was new.
func (c *catalog) register(ctx context.Context, conn *pgx.Conn, s *statement) (isNew bool, _ error) {
	var relations []uint32
	roles := []uint32{s.role}
	for _, r := range c.relations {
		relations = append(relations, r.Family...)
		if r.view != nil { // it reads its tables with the privileges of its owner
			roles = append(roles, r.Owner)
		}
	}
	functions, types := slices.Collect(maps.Keys(c.functions)), slices.Collect(maps.Keys(c.types))
	var params [][]byte
	for _, list := range []any{relations, functions, roles, types, s.path} {
		text, err := conn.TypeMap().Encode(0, pgx.TextFormatCode, list, nil)
		if err != nil {
			return false, err
		}
		params = append(params, text)
	}

	// One round trip, so that a member that is paused cannot hold the lock on p2pcache.objects.
	var batch pgconn.Batch
	batch.ExecParams("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE", nil, nil, nil, nil)
	batch.ExecParams(registerSQL, params, nil, nil, nil)
	batch.ExecParams("COMMIT", nil, nil, nil, nil)
	results, err := conn.PgConn().ExecBatch(ctx, &batch).ReadAll()
	if err != nil {
		return false, err
	}
	return string(results[1].Rows[0][0]) == "t", nil
}
