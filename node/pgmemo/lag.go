package pgmemo

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/ranking"
)

// lagMargin is by how much the lag must exceed that of a healthy member to be a problem. With the
// default Config, that is at 10 s.
const lagMargin = 3 * time.Second

// lagProblem reports whether the lag in some Stats of the follower is abnormal. remedy is that for
// their LastError.
func (f *follower) lagProblem(database string, s Stats, remedy string) (_ node.Problem, ok bool) {
	if s.Lag < f.abnormalLag() || hook.Of(f.node).LackedQuorum(time.Now()) { // the node reports the latter
		return node.Problem{}, false
	}
	p := node.Problem{Kind: node.ProblemDatabaseLag, Subject: database, Critical: f.isBehind(s.Lag)}
	p.Message = fmt.Sprintf("invalidations from database %q are %v behind", database, s.Lag.Round(100*time.Millisecond))
	if p.Critical {
		p.Message += fmt.Sprintf(", so reads of its cached values fail (MaxLag is %v)", f.cfg.MaxLag)
	} else {
		p.Message += fmt.Sprintf(", so its cached values may be stale (MaxLag is %v)", f.cfg.MaxLag)
	}
	if s.LastError == "" {
		p.Message += "; polls are slow or blocked"
	} else {
		p.Message += "; the last poll failed: " + s.LastError
	}
	p.Remedy = cmp.Or(remedy, "check the load on PostgreSQL, and that all members are responding")
	return p, true
}

// abnormalLag is between the highest lag of a healthy member and MaxLag. Such a member waits for
// its next full poll, which may rely on an earlier comparison of the catalog.
func (f *follower) abnormalLag() time.Duration {
	normal := f.idle() + min(f.cfg.Poll, f.cfg.MaxLag/3) + f.cfg.maxComparisonAge()
	return min(normal+lagMargin, normal+(f.cfg.MaxLag-normal)/2)
}

// clusterError is a failure of a poll in which the database has no part.
type clusterError struct{ error }

func (e clusterError) Unwrap() error { return e.error }

// remedyFor returns what an operator can do about the error of a poll.
func remedyFor(err error) string {
	if _, ok := errors.AsType[clusterError](err); ok {
		return remedyCluster
	}
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return remedyForCode(pgErr.Code)
	}
	_, isConnect := errors.AsType[*pgconn.ConnectError](err)
	if pgconn.Timeout(err) && !isConnect {
		return "check the load on PostgreSQL, and the network between it and this member"
	}
	return remedyUnreachable
}

const (
	remedyCluster     = "check that all members are running and can reach each other"
	remedyUnreachable = "check that PostgreSQL is running and reachable from this member"
)

// remedyForCode returns the remedy for a SQLSTATE.
func remedyForCode(code string) string {
	switch code {
	case "57P01", "57P02", "57P03": // admin_shutdown, crash_shutdown, cannot_connect_now
		return remedyUnreachable
	case "28000", "28P01": // invalid_authorization_specification, invalid_password
		return "check the role and password in the connection settings, and pg_hba.conf"
	case "3D000": // invalid_catalog_name
		return "restore the database, or correct its name in the connection settings"
	case "53300": // too_many_connections
		return "close unused connections, or raise max_connections or the CONNECTION LIMIT"
	case "3F000", "42883", "42P01": // invalid_schema_name, undefined_function, undefined_table
		return "run pgmemo.Schema as the database owner, and watch the tables again"
	case "42501": // insufficient_privilege
		return "grant the role CONNECT on the database and USAGE on the schema p2pcache"
	case "0A000", "25006": // what a standby answers to READ WRITE, and to a write
		return "connect to the primary; with several hosts, set target_session_attrs=read-write"
	case "55P03": // lock_not_available
		return "end the transaction that holds a lock in the schema p2pcache (see pg_locks)"
	}
	return "check the PostgreSQL server log"
}

// describeError returns the error of a poll as one line, without the connection's settings.
func (c *pollConnection) describeError(err error) string {
	text := err.Error()
	if connect, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		attempts := slices.Compact(strings.Split(connect.Unwrap().Error(), "\n")) // with and without TLS
		text = strings.Replace(text, connect.Error(), "cannot connect: "+strings.Join(attempts, "; "), 1)
	}
	if parse, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		text = strings.Replace(text, parse.Error(), "invalid connection string", 1)
	}

	// Only a hook of the program can have a secret in its error. In other texts, a replacement
	// would reveal a password that equals the name of the role or the host.
	_, isOfServer := errors.AsType[*pgconn.PgError](err)
	_, isOfNetwork := errors.AsType[*net.OpError](err)
	_, isOfResolver := errors.AsType[*net.DNSError](err)
	if !isOfServer && !isOfNetwork && !isOfResolver {
		config := c.program.Config().ConnConfig
		for _, secret := range []string{config.ConnString(), config.Password} {
			if secret != "" {
				text = strings.ReplaceAll(text, secret, "xxxxx")
			}
		}
	}
	return ranking.ExcerptOf(strings.Join(strings.Fields(text), " ")).String()
}

// behindError is an ErrBehind with its cause, and without the prefix of a package.
type behindError struct {
	lag, maxLag time.Duration
	lastError   string // see Stats.LastError
}

func (e *behindError) Error() string {
	text := fmt.Sprintf("invalidations from the database are %v behind (MaxLag is %v)", e.lag.Round(time.Millisecond), e.maxLag)
	if e.lastError != "" {
		text += "; the last poll failed: " + e.lastError
	}
	return text
}

func (e *behindError) Unwrap() error { return ErrBehind }

// isBehind reports whether Gets fail at some lag. If the member had no quorum since it last caught
// up, they load each value instead: see memo.Tags.Require.
func (f *follower) isBehind(lag time.Duration) bool {
	return lag >= f.cfg.MaxLag && !f.lackedQuorum()
}

// check returns ErrBehind, with the cause, if the member is behind.
func (f *follower) check() error {
	s := f.readStats()
	if !f.isBehind(s.Lag) {
		return nil
	}
	return &behindError{lag: s.Lag, maxLag: f.cfg.MaxLag, lastError: s.LastError}
}
