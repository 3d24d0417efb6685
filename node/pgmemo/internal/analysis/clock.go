package analysis

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// If a time is only compared with columns, it affects the result only by the outcomes of these
// comparisons. Each outcome stays the same until the time passes the value of some row. Only the
// rows that fit the facts of their scan can affect the result, and the query depends on all of them
// already. So the query that finds the nearest values needs no tags of its own.
//
// A sum with days or months does not move steadily: it jumps at the end of a month, and when a zone
// changes its offset. So does current_date. In all zones since 2012, that happens only at quarters
// of a local hour, so such a result is valid only within one quarter.

// Clock is a time that a query only compares with columns.
type Clock struct {
	Param int    // from 1; 0 for now() and current_date
	Type  uint32 // timestamptz, timestamp or date

	// IsMixed says that a column has another type, which a literal in place of the parameter gets.
	IsMixed bool

	// Boundaries is empty for a parameter that is a date. Its result is valid for that day.
	Boundaries []Boundary
}

// Boundary is the query that finds out for how long the outcomes of a comparison stay the same.
type Boundary struct {
	// SQL selects the microseconds to the nearest change below the time, and then above it. $1 is
	// an array of texts: the time, and then the arguments of the query. The Inputs follow.
	SQL    string
	Inputs []Input
	Params []int // the numbers of the arguments that it uses

	IsSkewed bool // see Lookup.IsSkewed
}

// UsesServerTime reports whether the result is valid only within the Boundaries of now().
func (q *Query) UsesServerTime() bool {
	return slices.ContainsFunc(q.Clocks, func(c Clock) bool { return c.Param == 0 })
}

// These match built-in functions.
var (
	timeOrder    = regexp.MustCompile(`^(date|timestamp(tz)?)_(lt|le|gt|ge)(_date|_timestamp(tz)?)?$`)
	dateEquality = regexp.MustCompile(`^date_(eq|ne)$`)
	nowFunction  = regexp.MustCompile(`^(now|transaction_timestamp)$`)
	timeShift    = regexp.MustCompile(`^((date|timestamp(tz)?)_(pl|mi)_interval|date_(pl|mi)i)$`)

	intervalArithmetic = regexp.MustCompile(`^(interval_(mul|um|pl|mi)|mul_d_interval|make_interval|float8|int4|textcat)$`)
)

// Constants of PostgreSQL's enum SQLValueFunctionOp.
const (
	currentDate      = 0
	currentTimestamp = 3
)

// The types of times, and of the values from which intervals are made.
var (
	timeTypes    = map[uint32]string{pgtype.TimestamptzOID: "timestamptz", pgtype.TimestampOID: "timestamp", pgtype.DateOID: "date"}
	operandTypes = map[uint32]string{
		pgtype.IntervalOID: "interval", pgtype.Int2OID: "int2", pgtype.Int4OID: "int4", pgtype.Int8OID: "int8",
		pgtype.Float8OID: "float8", pgtype.TextOID: "text",
	}
)

// comparison is one of a time with the columns of a scan.
type comparison struct {
	time      *nodetree.Node // a parameter, or one for which serverTimeType is not 0
	timeType  uint32
	isShifted bool
	isMixed   bool

	timeSQL, columnSQL string // the two sides, which have one type
	params             []int
	nullTests          []nullTest
}

// serverTimeType returns the type of now(), current_timestamp or current_date, and else 0.
func (c *catalog) serverTimeType(n *nodetree.Node) uint32 {
	isKeyword := n.Kind() == "SQLVALUEFUNCTION"
	switch {
	case isKeyword && n.Int("op") == currentDate:
		return pgtype.DateOID
	case isKeyword && n.Int("op") == currentTimestamp, c.isBuiltIn(n.OID("funcid"), nowFunction):
		return pgtype.TimestamptzOID
	}
	return 0
}

// comparisons returns those that the innermost query makes of the table in one of its entries.
func (s *scanner) comparisons(in scope, entry int, r *relation) (all []comparison) {
	q := in.queries[in.depth()]
	q.Walk(func(n *nodetree.Node) bool {
		function := n.OID("opfuncid")
		isOrder := s.catalog.isBuiltIn(function, timeOrder)
		if n.Kind() != "OPEXPR" || (!isOrder && !s.catalog.isBuiltIn(function, dateEquality)) {
			return n == q || n.Kind() != "QUERY"
		}
		args := n.Field("args").Children()
		for side := range args {
			d := deparser{scanner: s, ownsArgs: in.ownsArgs, entry: entry, relation: r}
			found, ok := d.comparison(args[side], args[1-side])
			if ok && (isOrder || found.time.Kind() != "PARAM") { // an equal parameter may be a key
				found.nullTests = nullTests(r, in, entry)
				all = append(all, found)
			}
		}
		return true
	})
	return all
}

// deparser writes the sides of a comparison as SQL.
type deparser struct {
	*scanner
	ownsArgs bool
	entry    int // whose row is r
	relation *relation

	params               []int
	hasColumn, hasFailed bool
}

func (d *deparser) comparison(timeSide, columnSide *nodetree.Node) (c comparison, ok bool) {
	c.time = timeSide
	c.isShifted = timeSide.Kind() == "OPEXPR" && d.catalog.isBuiltIn(timeSide.OID("opfuncid"), timeShift)
	if c.isShifted {
		c.time = item(timeSide.Field("args"), 1)
	}
	c.timeType = d.catalog.serverTimeType(c.time)
	if d.isArgument(c.time) {
		c.timeType = c.time.OID("paramtype")
	}
	typeName, isTime := timeTypes[c.timeType]
	c.timeSQL = argumentSQL(0, typeName)
	if c.isShifted {
		c.timeSQL = d.call(timeSide.OID("opfuncid"), c.timeSQL, d.sql(item(timeSide.Field("args"), 2)))
	}
	if !isTime || d.hasColumn {
		return c, false
	}
	c.columnSQL = d.sql(columnSide) + "::pg_catalog." + typeName
	c.params = d.params

	// The server would convert the time then, and not the column. That jumps when the offset
	// changes.
	columnType := cmp.Or(columnSide.OID("vartype"), columnSide.OID("opresulttype"), columnSide.OID("resulttype"), columnSide.OID("funcresulttype"))
	c.isMixed = columnType != c.timeType
	isConverted := c.timeType == pgtype.TimestampOID && columnType == pgtype.TimestamptzOID
	return c, d.hasColumn && !d.hasFailed && !isConverted
}

func (d *deparser) isArgument(n *nodetree.Node) bool {
	return n.Kind() == "PARAM" && n.Int("paramkind") == externalParam && d.ownsArgs
}

// argumentSQL returns an argument of the query, or the time for 0: see Boundary.SQL.
func argumentSQL(number int, typeName string) string {
	return fmt.Sprintf("(SELECT ($1::pg_catalog.text[])[%d]::pg_catalog.%s)", number+1, typeName)
}

func (d *deparser) call(function uint32, args ...string) string {
	return fmt.Sprintf("pg_catalog.%s(%s)", d.catalog.functions[function].Name, strings.Join(args, ", "))
}

// sql sets hasFailed unless an expression has only columns, and intervals or their arithmetic.
func (d *deparser) sql(n *nodetree.Node) string {
	function := cmp.Or(n.OID("funcid"), n.OID("opfuncid"))
	isKnownCall := d.catalog.isBuiltIn(function, timeShift) || d.catalog.isBuiltIn(function, intervalArithmetic)
	switch kind := n.Kind(); {
	case kind == "VAR" && n.Int("varlevelsup") == 0 && n.Int("varno") == d.entry:
		if column := d.relation.Attributes[n.Int("varattno")]; column.IsReadable {
			d.hasColumn = true
			return "r." + column.Identifier
		}
	case kind == "CONST" && !n.Is("constisnull"):
		if text, ok := d.constant(n); ok {
			return fmt.Sprintf("'%s'::pg_catalog.%s", text, operandTypes[n.OID("consttype")])
		}
	case d.isArgument(n) && operandTypes[n.OID("paramtype")] != "":
		d.params = append(d.params, n.Int("paramid"))
		return argumentSQL(n.Int("paramid"), operandTypes[n.OID("paramtype")])
	case kind == "RELABELTYPE":
		return d.sql(n.Field("arg"))
	case kind == "COERCEVIAIO" && operandTypes[n.OID("resulttype")] != "":
		return d.sql(n.Field("arg")) + "::pg_catalog." + operandTypes[n.OID("resulttype")]
	case kind == "NAMEDARGEXPR":
		return n.Field("name").Text() + " => " + d.sql(n.Field("arg"))
	case (kind == "FUNCEXPR" || kind == "OPEXPR") && isKnownCall:
		var args []string
		for _, arg := range n.Field("args").Children() {
			args = append(args, d.sql(arg))
		}
		return d.call(function, args...)
	}
	d.hasFailed = true
	return ""
}

var needsNoQuoting = regexp.MustCompile(`^[-\w .:]*$`)

// constant returns the text of one of the operandTypes.
func (d *deparser) constant(n *nodetree.Node) (_ string, ok bool) {
	if n.OID("consttype") != pgtype.IntervalOID {
		text, ok := d.literalOf(n)
		return text, ok && operandTypes[n.OID("consttype")] != "" && needsNoQuoting.MatchString(text)
	}
	var interval struct {
		Micros       int64
		Days, Months int32
	}
	_, err := binary.Decode([]byte(n.Field("constvalue").Text()), binary.LittleEndian, &interval)
	return fmt.Sprintf("%+d months %+d days %+d microseconds", interval.Months, interval.Days, interval.Micros), err == nil
}

// comparedTimes returns the nodes that are the times of some scans' comparisons.
func comparedTimes(scans []scan) map[*nodetree.Node]bool {
	times := make(map[*nodetree.Node]bool)
	for _, s := range scans {
		for _, c := range s.comparisons {
			times[c.time] = true
		}
	}
	return times
}

// findClocks returns those of a statement. reads are those of its scans, and have their Lookups.
func (c *catalog) findClocks(tree *nodetree.Node, scans []scan, reads []Read) (clocks []Clock) {
	isCompared, hasOtherUse := comparedTimes(scans), make(map[int]bool)
	tree.Walk(func(n *nodetree.Node) bool {
		if n.Kind() == "PARAM" && n.Int("paramkind") == externalParam && !isCompared[n] {
			hasOtherUse[n.Int("paramid")] = true
		}
		return true
	})
	for i, s := range scans {
		for _, compared := range s.comparisons {
			clock := Clock{Param: compared.time.Int("paramid"), Type: compared.timeType}
			if hasOtherUse[clock.Param] {
				continue
			}
			if clock.Param == 0 {
				clock.Type = pgtype.TimestamptzOID
			}
			at := slices.IndexFunc(clocks, func(other Clock) bool { return other.Param == clock.Param })
			if at < 0 {
				at, clocks = len(clocks), append(clocks, clock)
			}
			clocks[at].IsMixed = clocks[at].IsMixed || compared.isMixed
			if clock.Type != pgtype.DateOID {
				clocks[at].Boundaries = append(clocks[at].Boundaries, c.boundaryOf(compared, clock, s, reads[i]))
			}
		}
	}
	return clocks
}

func (c *catalog) boundaryOf(compared comparison, clock Clock, s scan, read Read) Boundary {
	const (
		unbounded = "1e17" // over 3,000 years
		quarter   = "900e6"
	)
	micros := func(time string) string { return "extract(epoch FROM " + time + ") * 1e6" }
	below, above := []string{unbounded}, []string{unbounded}
	isDate := compared.timeType == pgtype.DateOID
	if isDate || compared.isShifted {
		elapsed := micros(argumentSQL(0, timeTypes[clock.Type])+"::pg_catalog.timestamp") + " % " + quarter
		below, above = append(below, elapsed+" + 1"), append(above, quarter+" - "+elapsed)
	}

	var b Boundary
	if !isDate {
		rows := Lookup{relation: c.relations[s.relation], nullTests: compared.nullTests}
		var key Key
		if len(read.Keys) > 0 {
			key = read.Keys[0]
		}
		rows.setInputs(key, s)
		nearest := func(aggregate, operator string) string {
			conditions := append(rows.conditions(2), compared.columnSQL+operator+compared.timeSQL)
			return micros(fmt.Sprintf("(SELECT pg_catalog.%s(%s) FROM %s r WHERE %s)",
				aggregate, compared.columnSQL, rows.relation.QualifiedName, strings.Join(conditions, " AND ")))
		}
		below = append(below, micros(compared.timeSQL)+" - "+nearest("max", " <= "))
		above = append(above, nearest("min", " >= ")+" - "+micros(compared.timeSQL))
		b.Inputs, b.Params, b.IsSkewed = rows.Inputs, compared.params, rows.IsSkewed()
	}
	b.SQL = fmt.Sprintf("SELECT least(%s)::int8::text, least(%s)::int8::text", strings.Join(below, ", "), strings.Join(above, ", "))
	return b
}
