package sqlcache

import (
	"reflect"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/stdlib"
)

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
