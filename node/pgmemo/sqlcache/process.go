package sqlcache

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
)

const (
	// After the program was refused a connection, the caches keep no idle one for crowdedFor.
	crowdedFor = time.Minute

	// crowdedRetries give the supervisors the two steps that they need to close their connections.
	crowdedRetries = 4

	// queuedAfter is when the first query of a connection counts as a refusal. A pooler in session
	// mode refuses nothing, but lets it wait until another client disconnects.
	queuedAfter = 500 * time.Millisecond
)

// process is what all caches of a process share. The zero value is ready to use, and it is safe for
// concurrent use.
type process struct {
	local.Process
	refusedAt atomic.Pointer[time.Time] // when a server last had no room for the program
	retrying  atomic.Int64              // connections of the program that wait for room
}

// thisProcess is global, because the guarantee is about all that a process has seen.
var thisProcess process

// connect opens a connection of the program. If the server has no room, the caches' connections may
// be the cause. So it has them closed, and tries again.
func (p *process) connect(ctx context.Context, open func(context.Context) (driver.Conn, error)) (driver.Conn, error) {
	opened, err := open(ctx)
	if !isTooManyConnections(err) {
		return opened, err
	}
	p.retrying.Add(1)
	defer p.retrying.Add(-1)
	for range crowdedRetries {
		p.noteRefusal()
		if !sleep(ctx, superviseEvery) {
			break
		}
		opened, err = open(ctx)
		if !isTooManyConnections(err) {
			break
		}
	}
	return opened, err
}

func (p *process) noteRefusal() { p.refusedAt.Store(new(time.Now())) }

var errNoRoom = errors.New("the server has no room for the program's own connections")

// yield is a pgxpool.Config.BeforeConnect. It keeps a cache from taking the room that it has made.
func (p *process) yield(context.Context, *pgx.ConnConfig) error {
	if p.retrying.Load() > 0 {
		return errNoRoom
	}
	return nil
}

func (p *process) isCrowded() bool {
	at := p.refusedAt.Load()
	return at != nil && time.Since(*at) < crowdedFor
}

func isTooManyConnections(err error) bool {
	type withState interface { // the errors of pgx and of lib/pq
		error
		SQLState() string
	}
	found, ok := errors.AsType[withState](err)
	return ok && found.SQLState() == "53300"
}
