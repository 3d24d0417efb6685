package analysis

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// objects are those whose DDL outdates an analysis. Each list is sorted.
type objects struct {
	relations, functions, roles, types []uint32
	path                               []string
}

func (c *catalog) objects(s *statement) objects {
	var relations []uint32
	for _, r := range c.relations {
		relations = append(relations, r.Family...)
	}
	return objects{
		relations: sortedSet(relations),
		functions: sortedSet(c.redefinableFunctions()),
		roles:     c.roles(s),
		types:     slices.Sorted(maps.Keys(c.types)),
		path:      s.path,
	}
}

func sortedSet[T int | uint32](numbers []T) []T {
	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// id leaves out the built-in types, so that more queries share it. A collision only lets the DDL of
// one query invalidate another.
func (o objects) id() string {
	firstUserType, _ := slices.BinarySearch(o.types, firstUserOID)
	o.types = o.types[firstUserType:]
	sum := sha256.Sum256(fmt.Append(nil, o))
	return hex.EncodeToString(sum[:6])
}

// redefinableFunctions leaves out the built-in functions that only operators call. No DDL changes
// them, and each tenant's search_path would add them to what polls compare.
func (c *catalog) redefinableFunctions() (functions []uint32) {
	for _, tree := range c.trees {
		tree.Walk(func(n *nodetree.Node) bool {
			for field := range n.Fields() {
				oid := n.OID(field)
				isBuiltInOperator := field == "opfuncid" && oid < firstUserOID
				if isFunctionField(field) && oid != 0 && !isBuiltInOperator {
					functions = append(functions, oid)
				}
			}
			return true
		})
	}
	return functions
}

// shapeRow is a row of p2pcache.shapes.
type shapeRow struct {
	Rel   uint32 `json:"rel"`
	ID    string `json:"id"`
	Key   int    `json:"key"`
	Scope int    `json:"scope"`
	Mask  int64  `json:"mask"`

	IsTagged bool `json:"isTagged"` // see p2pcache.unrecorded_tagged
}

// shapeRows returns the shapes of all tags that a query may have, whatever its arguments are.
func shapeRows(q *Query, isTagged bool) []shapeRow {
	rows := []shapeRow{}
	add := func(read Read, shape Shape) {
		rows = append(rows, shapeRow{Rel: read.Root, ID: shape.ID, Key: shape.key, Scope: shape.scope, Mask: shape.mask, IsTagged: isTagged})
	}
	for _, read := range q.Reads {
		if read.Untracked != "" {
			continue
		}
		add(read, read.Whole)
		for _, key := range read.Keys {
			add(read, key.Shape)
		}
	}
	for _, lookup := range q.Lookups {
		add(lookup.Source, lookup.Source.Keys[0].Shape)
	}
	return rows
}

const recordSQL = "SELECT p2pcache.record_analysis($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)"

// record has the server record the objects and the shapes of a query. It returns errUnsettled
// unless the objects have had their recorded definitions since before the statement was parsed.
func (c *catalog) record(ctx context.Context, conn *pgx.Conn, s *statement, rows []shapeRow, id string) error {
	var untracked []uint32
	for _, r := range c.relations {
		if r.Problem != "" {
			untracked = append(untracked, r.Root)
		}
	}
	shapes, _ := json.Marshal(rows) // it has only plain fields
	o := c.objects(s)
	counts, err := transact(ctx, conn, commit, recordSQL,
		s.began, o.relations, o.functions, o.roles, o.types, o.path, c.guarded(), untracked, id, string(shapes))
	if isLockTimeout(err) || (err == nil && string(counts) != "t") {
		return errUnsettled
	}
	return err
}
