package analysis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// Refusal says why the result of a query could change unnoticed, and what to do.
type Refusal struct {
	Reason string
	Effect Effect // of the query

	// ReadsNoUserTable is true for a query that reads only the catalog, or no table at all.
	ReadsNoUserTable bool

	statement *statement // nil if the reason is in the query's own text
}

func (r *Refusal) Error() string { return r.Reason }

// loadAdvice matches the advice that is for the author of a Load. In package sqlcache, a refused
// query needs no other place to run, and each argument is part of the key.
var loadAdvice = regexp.MustCompile(
	`(;|, or) (run|query) (it|the query) outside the Load function| that is part of the key`)

// WithoutLoadAdvice returns the text of a refusal for a user of package sqlcache.
func WithoutLoadAdvice(text string) string { return loadAdvice.ReplaceAllString(text, "") }

// Bytes estimates the memory of a refusal.
func (r *Refusal) Bytes() int {
	const perByteOfTree = 8
	if r.statement == nil {
		return len(r.Reason)
	}
	return len(r.Reason) + perByteOfTree*r.statement.treeBytes
}

// Holds reports whether the catalog still gives the same reason. Unlike [Analyze], it writes
// nothing, so a program that keeps sending a refused query does not bloat the catalog.
func (r *Refusal) Holds(ctx context.Context, conn *pgx.Conn) bool {
	if r.statement == nil {
		return true
	}
	_, err := r.statement.check(ctx, conn)
	again, ok := errors.AsType[*Refusal](err)
	return ok && again.Reason == r.Reason
}

// harmlessNodes are the kinds of nodes that read no state, apart from the relations and functions
// that they name.
var harmlessNodes = strings.Fields(`
	AGGREF ALIAS ARRAYCOERCEEXPR ARRAYEXPR BOOLEANTEST BOOLEXPR CASEEXPR CASETESTEXPR CASEWHEN
	COALESCEEXPR COERCETODOMAIN COERCEVIAIO COLLATEEXPR COMMONTABLEEXPR CONST CONVERTROWTYPEEXPR
	CTECYCLECLAUSE CTESEARCHCLAUSE DISTINCTEXPR FIELDSELECT FROMEXPR FUNCEXPR GROUPINGFUNC
	GROUPINGSET JOINEXPR JSONBEHAVIOR JSONCONSTRUCTOREXPR JSONEXPR JSONFORMAT JSONISPREDICATE
	JSONRETURNING JSONTABLEPATH JSONTABLEPATHSCAN JSONTABLESIBLINGJOIN JSONVALUEEXPR MINMAXEXPR
	NAMEDARGEXPR NULLIFEXPR NULLTEST OPEXPR PARAM QUERY RANGETBLENTRY RANGETBLFUNCTION RANGETBLREF
	RELABELTYPE ROWCOMPAREEXPR ROWEXPR RTEPERMISSIONINFO SCALARARRAYOPEXPR SETOPERATIONSTMT
	SORTGROUPCLAUSE SUBLINK SUBSCRIPTINGREF TABLEFUNC TARGETENTRY VAR WINDOWCLAUSE WINDOWFUNC XMLEXPR
	CASE WHEN ARRAY ROW COALESCE MINMAX ROWCOMPARE COLLATE`) // the last line has names of version 15

// dependsOnSettings matches the functions that are STABLE only because of settings, such as
// TimeZone, or because they format a value of any type. The last ones are those of extensions.
var dependsOnSettings = regexp.MustCompile(`^(` + strings.Join(strings.Fields(`
	concat concat_ws format textanycat anytextcat quote_literal quote_nullable array_to_string
	convert_from convert_to length money numeric enum_(first|last|range)
	to_(char|date|timestamp|number) date_(trunc|part|add|subtract) extract make_timestamptz
	date time timestamp timestamptz overlaps generate_series in_range
	(date|timestamp|timestamptz)_(eq|ne|lt|le|gt|ge)_(date|timestamp|timestamptz)
	timestamptz_(pl|mi)_interval interval_pl_timestamptz
	(row_|array_)?to_jsonb? jsonb?_(agg|object_agg)(_unique)?(_strict)? jsonb?_build_(array|object)
	jsonb?_(to|populate)_record(set)?
	(jsonb?_)?to_tsvector (plain|phrase|websearch_)?to_tsquery ts_headline ts_match_t[qt]
	unaccent (strict_)?(word_)?similarity(_commutator)?_op`), "|") + `)$`)

// clockLiteral matches the literals that mean the present time if they become a date or a time.
var clockLiteral = regexp.MustCompile(`(?i)['$][^'a-z]*(now|today|tomorrow|yesterday)\b`)

const selectCommand = 1 // CMD_SELECT

// refuseTables returns a reason if a table is not meant to be watched.
func (c *catalog) refuseTables() string {
	var problems []string
	for _, oid := range slices.Sorted(maps.Keys(c.relations)) {
		if r := c.relations[oid]; r.Problem != "" && !r.IsWatched {
			problems = append(problems, r.Problem)
		}
	}
	return strings.Join(problems, "; ")
}

const rowSecuritySQL = `SELECT min(format(
 '%s has row security, which applies to the role %s; query it outside the Load function',
 rel::regclass, role::regrole))
FROM unnest($1::oid[]) rel, unnest($2::oid[]) role WHERE NOT p2pcache.is_exempt(role, rel)`

// refuseRowSecurity returns a reason if policies may apply, because these can depend on anything.
// Each role of the statement must be exempt on each table, whichever role reads it.
func (c *catalog) refuseRowSecurity(ctx context.Context, conn *pgx.Conn, s *statement) (string, error) {
	guarded := c.guarded()
	if len(guarded) == 0 {
		return "", nil
	}
	reason, err := transact(ctx, conn, commit, rowSecuritySQL, guarded, c.roles(s))
	return string(reason), err
}

// refuseCode returns a reason if the result depends on more than the rows of tables.
func (c *catalog) refuseCode(s *statement) string {
	hasServerTime := false
	reason := c.refuseNodes(s, func(n *nodetree.Node) bool {
		isExempt := s.allowsServerTime && c.serverTimeType(n) != 0
		hasServerTime = hasServerTime || isExempt
		return isExempt
	})
	if reason != "" || !hasServerTime {
		return reason
	}
	isCompared := comparedTimes(findScans(c, s.tree)) // that needs a tree without unknown nodes
	return c.refuseNodes(s, func(n *nodetree.Node) bool { return isCompared[n] })
}

func (c *catalog) refuseNodes(s *statement, isExempt func(*nodetree.Node) bool) (reason string) {
	hasClockLiteral := clockLiteral.MatchString(s.sql)
	for _, tree := range c.trees {
		tree.Walk(func(n *nodetree.Node) bool {
			if isExempt(n) {
				return false
			}
			if hasClockLiteral && n.Kind() == "CONST" && !n.Is("constisnull") && c.isTime(n.OID("consttype")) {
				reason = cmp.Or(reason, "a literal such as 'now' depends on the current time; pass the time as an argument that is part of the key")
			}
			reason = cmp.Or(reason, c.refuseNode(n), c.refuseFields(n))
			return reason == ""
		})
	}
	return reason
}

func (c *catalog) refuseNode(n *nodetree.Node) string {
	switch kind := n.Kind(); {
	case kind == "QUERY" && n.Int("commandType") != selectCommand:
		return "the statement writes data; run it outside the Load function"
	case kind == "ROWMARKCLAUSE":
		return "the query locks rows; run it outside the Load function"
	case kind == "TABLESAMPLECLAUSE":
		return "TABLESAMPLE returns random rows; run the query outside the Load function"
	case kind == "SQLVALUEFUNCTION":
		return sqlValueName(n.Int("op")) + " depends on the current time or session; pass its value as an argument that is part of the key"
	case kind == "VAR" && n.Int("varattno") < 0:
		return "system columns such as xmin and ctid can change without a write; remove them from the query"
	case kind == "COERCEVIAIO" && c.isTime(n.OID("resulttype")):
		return "a cast from text to a date or time can depend on the current time, as with 'now'; use to_date or to_timestamp"
	case !slices.Contains(harmlessNodes, kind):
		return fmt.Sprintf("the query has an unsupported expression of type %s; rewrite the query, or run it outside the Load function", kind)
	}
	return ""
}

// sqlValueName names a constant of PostgreSQL's enum SQLValueFunctionOp.
func sqlValueName(op int) string {
	names := strings.Fields(`current_date current_time current_time current_timestamp current_timestamp
		localtime localtime localtimestamp localtimestamp current_role current_user user session_user
		current_catalog current_schema`)
	if op < 0 || op >= len(names) {
		return "a function such as current_date"
	}
	return names[op]
}

func (c *catalog) refuseFields(n *nodetree.Node) (reason string) {
	for field := range n.Fields() {
		switch oid := n.OID(field); {
		case isFunctionField(field) && oid != 0:
			reason = cmp.Or(reason, c.functions[oid].refuse(oid))
		case isTypeField(field) && slices.Contains(objectNameTypes, c.types[oid].Base):
			reason = cmp.Or(reason, "types such as regclass depend on the system catalog; use text instead")
		}
	}
	return reason
}

// objectNameTypes are regclass and its like, without those of text search.
var objectNameTypes = []uint32{24, 2202, 2203, 2204, 2205, 2206, 4089, 4096, 4191}

// refuse does not believe that a user's function is IMMUTABLE, because that is often declared of
// functions that read tables. Those of extensions in C are believed.
func (f *function) refuse(oid uint32) string {
	isBuiltIn := oid < firstUserOID
	switch {
	case f.Body != "": // its tree is checked
		return ""
	case f.Volatility == "i" && (isBuiltIn || f.IsNative):
		return ""
	case f.Volatility == "s" && (isBuiltIn || f.IsNative) && dependsOnSettings.MatchString(f.Name):
		return ""
	case f.IsAggregate:
		return fmt.Sprintf("cannot determine which tables aggregate %s reads; use a built-in aggregate, or aggregate in Go", f.Name)
	case isBuiltIn || f.IsNative:
		return fmt.Sprintf("the result of function %s can change without a write; pass its value as an argument that is part of the key, or compute it in Go", f.Name)
	}
	return fmt.Sprintf("cannot determine which tables function %s reads; define it with BEGIN ATOMIC or RETURN, or inline its SQL in the query", f.Name)
}

func (c *catalog) isTime(oid uint32) bool { return IsTime(c.types[oid].Base) }

// IsTime reports whether the input function of a type takes "now" or "today".
func IsTime(oid uint32) bool {
	switch oid {
	case pgtype.DateOID, pgtype.TimeOID, pgtype.TimetzOID, pgtype.TimestampOID, pgtype.TimestamptzOID,
		pgtype.DateArrayOID, pgtype.TimeArrayOID, pgtype.TimetzArrayOID, pgtype.TimestampArrayOID,
		pgtype.TimestamptzArrayOID, pgtype.DaterangeOID, pgtype.TsrangeOID, pgtype.TstzrangeOID,
		pgtype.DatemultirangeOID, pgtype.TsmultirangeOID, pgtype.TstzmultirangeOID:
		return true
	}
	return false
}
