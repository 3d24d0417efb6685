package sqlcache

import (
	"database/sql/driver"
	"fmt"
	"reflect"
	"runtime"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"
)

// traits say how the wrapped driver treats a connection. They do not change.
type traits struct {
	// name differs for connections that may send other arguments, or return other values.
	name string

	// keepsStatements is true if the driver may prepare a text once, and reuse that.
	keepsStatements bool

	// hasTypedQueries is true if a query sends its arguments like a prepared statement.
	hasTypedQueries bool

	// customPlan are the first arguments of a query that must not get a generic plan. If there is
	// no way to prevent that, mayUseGenericPlan is true.
	customPlan        []driver.NamedValue
	mayUseGenericPlan bool

	// pid is the process ID that the driver got when it connected, or 0. A pooler makes one up.
	pid int64
}

func traitsOf(base driver.Conn) traits {
	t := traits{name: fmt.Sprintf("%T", base), keepsStatements: true, pid: pidOf(base)}
	if conn, isPgx := base.(*stdlib.Conn); isPgx {
		config := conn.Conn().Config()
		mode := config.DefaultQueryExecMode
		if mode == pgx.QueryExecModeCacheStatement {
			t.customPlan = []driver.NamedValue{{Value: pgx.QueryExecModeCacheDescribe}}
			t.mayUseGenericPlan = config.DescriptionCacheCapacity == 0
		}
		t.hasTypedQueries = mode != pgx.QueryExecModeExec && mode != pgx.QueryExecModeSimpleProtocol
		t.keepsStatements = t.hasTypedQueries
		t.name += fmt.Sprint(t.hasTypedQueries, scanZones(conn.Conn().TypeMap()))
	}
	if isOfPq(base) {
		t.keepsStatements = false
		t.hasTypedQueries = true
	}
	return t
}

// pidOf looks at an unexported field of lib/pq or of bun's driver. Without one, a pooler is noticed
// only once it has changed the server's process.
func pidOf(base driver.Conn) int64 {
	if conn, isPgx := base.(*stdlib.Conn); isPgx {
		return int64(conn.Conn().PgConn().PID())
	}
	conn := reflect.Indirect(reflect.ValueOf(base))
	if conn.Kind() != reflect.Struct {
		return 0
	}
	for _, name := range []string{"pid", "processID"} {
		if field := conn.FieldByName(name); field.IsValid() && field.CanInt() {
			return field.Int()
		}
	}
	return 0
}

// scanZones returns the zones in which a program has told pgx to return times.
func scanZones(types *pgtype.Map) (zones []string) {
	for _, oid := range []uint32{pgtype.TimestampOID, pgtype.TimestamptzOID} {
		var zone *time.Location
		if known, ok := types.TypeForOID(oid); ok {
			switch codec := known.Codec.(type) {
			case *pgtype.TimestampCodec:
				zone = codec.ScanLocation
			case *pgtype.TimestamptzCodec:
				zone = codec.ScanLocation
			}
		}
		if zone != nil {
			zones = append(zones, fmt.Sprint(oid, " ", zone))
		}
	}
	return zones
}

// isOfPq takes a connection or a driver.
func isOfPq(base any) bool {
	return reflect.Indirect(reflect.ValueOf(base)).Type().PkgPath() == "github.com/lib/pq"
}

// isClosed reports whether pgx has closed a connection. It lacks the method IsValid.
func isClosed(base driver.Conn) bool {
	conn, isPgx := base.(*stdlib.Conn)
	return isPgx && conn.Conn().IsClosed()
}

// mayHaveResetHook reports whether a connection may run statements when it is taken from the pool,
// as with stdlib.OptionResetSession. These could set the role of a tenant, unseen by this package.
//
// pgx does not tell, so this looks at an unexported field. If that changes, the result is true,
// which only costs a query each time.
func mayHaveResetHook(base driver.Conn) bool {
	if isOfPq(base) {
		return false
	}
	if _, isPgx := base.(*stdlib.Conn); !isPgx {
		return !isPgdriverWithoutHook(base)
	}
	hook := reflect.ValueOf(base).Elem().FieldByName("resetSessionFunc")
	if hook.Kind() != reflect.Func {
		return true
	}
	return sourceOf(hook) != sourceOf(reflect.ValueOf(stdlib.GetConnector))
}

// isPgdriverWithoutHook recognizes bun's own driver. Like that of pgx, its hook is not exported.
func isPgdriverWithoutHook(base driver.Conn) bool {
	conn := reflect.Indirect(reflect.ValueOf(base))
	if conn.Type().PkgPath() != "github.com/uptrace/bun/driver/pgdriver" {
		return false
	}
	config := reflect.Indirect(conn.FieldByName("conf"))
	if config.Kind() != reflect.Struct {
		return false
	}
	hook := config.FieldByName("ResetSessionFunc")
	return hook.Kind() == reflect.Func && hook.IsNil()
}

// sourceOf returns the name of the file that defines a function.
func sourceOf(function reflect.Value) string {
	f := runtime.FuncForPC(function.Pointer())
	if f == nil {
		return ""
	}
	file, _ := f.FileLine(f.Entry())
	return file
}

// A sql.DB on a pgxpool keeps no idle connections, so each of its queries gets a "new" one. That
// would take a query for its session, even for a hit. So the state stays with pgx's connection, and
// is used again unless any message has passed since, be it of the program or of a hook.

const parkedKey = "p2pcache/sqlcache"

// parked is the state of a connection that has returned to a pgxpool. The pool orders its uses.
type parked struct {
	conn     conn
	frontend *pgproto3.Frontend
	tracer   reflect.Value // see tracerOf; the connection is unused while it has this one
}

// Write gets the trace of the first message.
func (p *parked) Write(trace []byte) (int, error) {
	p.frontend.Untrace()
	return len(trace), nil
}

// park must be called before the wrapped connection is closed.
func (cn *conn) park() {
	base, isPgx := cn.base.(*stdlib.Conn)
	if !isPgx || base.Conn().IsClosed() || cn.tx != idle || cn.isUnwrapped || cn.isOutdated {
		return
	}
	wire := base.Conn().PgConn()
	if tracer := tracerOf(wire.Frontend()); tracer.Kind() != reflect.Pointer || !tracer.IsNil() {
		return
	}
	p := &parked{conn: *cn, frontend: wire.Frontend()}
	wire.CustomData()[parkedKey] = p
	p.frontend.Trace(p, pgproto3.TracerOptions{})
	p.tracer = tracerOf(p.frontend).Elem().Addr()
}

// tracerOf returns an unexported field, which pgx may drop. The program may have a trace too.
func tracerOf(frontend *pgproto3.Frontend) reflect.Value {
	return reflect.ValueOf(frontend).Elem().FieldByName("tracer")
}

// unpark returns the former state of a connection, or nil if that is not known to hold.
func (c *Cache) unpark(opened baseConn) *conn {
	base, isPgx := opened.(*stdlib.Conn)
	if !isPgx {
		return nil
	}
	data := base.Conn().PgConn().CustomData()
	p, _ := data[parkedKey].(*parked)
	delete(data, parkedKey)
	if p == nil || tracerOf(p.frontend).Pointer() != p.tracer.Pointer() {
		return nil
	}
	p.frontend.Untrace()
	if p.conn.cache != c {
		return nil
	}
	cn := &p.conn
	cn.base, cn.hasResetHook = base, mayHaveResetHook(base)
	cn.forgetLocks()
	return cn
}
