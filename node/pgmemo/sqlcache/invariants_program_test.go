//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/rpc"
	"os"
	"testing"
	"time"

	"github.com/lib/pq"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// This file has the program of the test of invariants. It is correct without the cache.

// programVariable makes the test binary an instance of the program.
const programVariable = "SQLCACHE_TEST_PROGRAM"

// programTables have columns that the test drops, which shifts the others.
const programTables = `
	CREATE TABLE accounts (id int PRIMARY KEY, old0 int, old1 int, old2 int, old3 int, balance int);
	CREATE TABLE heads (id int PRIMARY KEY, old0 int, old1 int, old2 int, old3 int, version int8);
	CREATE TABLE details (id int PRIMARY KEY, version int8);
	CREATE TABLE names (name text PRIMARY KEY);
	CREATE TABLE jobs (id serial PRIMARY KEY, detail int, version int8);
	CREATE TABLE offers (id int PRIMARY KEY, begins timestamptz, ends timestamptz);
	INSERT INTO offers SELECT generate_series(0, 7);
	INSERT INTO accounts (id, balance) SELECT generate_series(0, 7), 100;
	INSERT INTO heads (id, version) SELECT generate_series(0, 7), 0;
	INSERT INTO details SELECT generate_series(0, 7), 0;
	SELECT p2pcache.watch_all()`

const (
	programRows = 8

	balanceOf  = "SELECT balance FROM accounts WHERE id = $1"
	headOf     = "SELECT version FROM heads WHERE id = $1"
	detailOf   = "SELECT version FROM details WHERE id = $1"
	countNames = "SELECT count(*) FROM names WHERE name = $1"
	repeated   = "SELECT balance AS repeated FROM accounts WHERE id = $1"
)

func TestMain(m *testing.M) {
	if os.Getenv(programVariable) == "" {
		os.Exit(m.Run())
	}
	if err := rpc.Register(new(Program)); err != nil {
		panic(err)
	}
	rpc.ServeConn(pipes{os.Stdin, os.Stdout}) // it returns when the test has ended
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// Program is one instance. Package rpc needs it, and the types of its methods, exported.
type Program struct {
	gate *gate
	pool

	// locks is where the program locks and takes jobs. It reads their rows in the first pool.
	locks pool
}

// pool has a cache of its own.
type pool struct {
	node  *node.Node
	cache *sqlcache.Cache
	db    *sql.DB
}

type ProgramSetup struct{ Driver, DSN, Seed string }

// Start returns the address for a Join.
func (p *Program) Start(s ProgramSetup, address *string) error {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	p.gate = &gate{Listener: listener}
	if err := p.open(s, node.Config{Listener: p.gate}); err != nil {
		return err
	}
	*address = p.node.Self().GossipAddr
	s.DSN, s.Seed = s.DSN+" application_name=locks", *address
	if err := p.locks.open(s, node.Config{Listen: "127.0.0.1:0"}); err != nil {
		return err
	}
	return p.Reconnect(struct{}{}, nil)
}

func (p *pool) open(s ProgramSetup, cfg node.Config) (err error) {
	ctx := context.Background()
	cfg.Gossip = "127.0.0.1:0"
	p.node, err = node.New(cfg)
	if err != nil {
		return err
	}
	if s.Seed != "" {
		_ = p.node.Join(ctx, s.Seed) // it keeps trying
	}
	p.cache, err = sqlcache.New(ctx, p.node, s.DSN, sqlcache.Config{LookupTimeout: time.Second}) // for a busy machine
	if err != nil {
		return err
	}
	if s.Driver != withPq.name {
		p.db = p.cache.Open()
		return nil
	}
	base, err := pq.NewConnector(s.DSN + " sslmode=disable")
	if err != nil {
		return err
	}
	p.db = sql.OpenDB(p.cache.Connector(base))
	return nil
}

func (p *Program) Join(seed string, _ *struct{}) error {
	_ = p.node.Join(context.Background(), seed) // it keeps trying
	return nil
}

// Cut stops or resumes the requests of other members.
func (p *Program) Cut(isCut bool, _ *struct{}) error {
	if isCut {
		p.gate.Lock()
	} else {
		p.gate.Unlock()
	}
	return nil
}

// Reconnect closes the idle connections.
func (p *Program) Reconnect(_ struct{}, _ *struct{}) error {
	for _, db := range []*sql.DB{p.db, p.locks.db} {
		db.SetMaxIdleConns(0)
		db.SetMaxIdleConns(10)
	}
	return nil
}

// Repeats returns the counts of the operation Reread.
func (p *Program) Repeats(_ struct{}, counts *sqlcache.Statement) error {
	for _, s := range p.cache.Statements() {
		if s.SQL == repeated {
			*counts = s
		}
	}
	return nil
}

// Outcome is that of an operation that has not failed.
type Outcome struct {
	Broken  string // the invariant that does not hold, or empty
	Version int64  // that it has read, or that it has written and confirmed
}

func (p *Program) number(query string, args ...any) (n int64, err error) {
	err = p.db.QueryRowContext(context.Background(), query, args...).Scan(&n)
	return n, err
}

func (p *pool) transact(f func(context.Context, *sql.Tx) error) error {
	ctx := context.Background()
	tx, err := p.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := f(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

// Transfer moves money between two accounts under a lock, and reads their balances outside it.
func (p *Program) Transfer(n int, out *Outcome) error {
	first := n % programRows &^ 1
	lock := "SELECT pg_advisory_xact_lock($1)"
	if first >= programRows/2 {
		lock = "SELECT FROM accounts WHERE id = $1 FOR UPDATE"
	}
	locking := []*pool{&p.pool, &p.locks}[n%2]
	return locking.transact(func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, lock, first); err != nil {
			return err
		}
		for i, amount := range []int64{-1, 1} {
			read, err := p.number(balanceOf, first+i)
			if err != nil {
				return err
			}
			var actual int64
			const add = "UPDATE accounts SET balance = balance + $2 WHERE id = $1 RETURNING balance - $2"
			if err := tx.QueryRowContext(ctx, add, first+i, amount).Scan(&actual); err != nil {
				return err
			}
			if read != actual {
				out.Broken = fmt.Sprintf("the holder of a lock has read the balance %d instead of %d", read, actual)
			}
		}
		return nil
	})
}

// GetOrCreate is given the same number on all instances at about the same time.
func (p *Program) GetOrCreate(n int, out *Outcome) error {
	name := fmt.Sprint("name ", n)
	count, err := p.number(countNames, name)
	if err != nil || count > 0 {
		return err
	}
	err = p.transact(func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO names VALUES ($1)", name)
		return err
	})
	type withState interface {
		error
		SQLState() string
	}
	if e, ok := errors.AsType[withState](err); err != nil && (!ok || e.SQLState() != "23505") {
		return err
	}
	count, err = p.number(countNames, name)
	if err == nil && count == 0 {
		out.Broken = "a row is missing after its insert, or after a duplicate key"
	}
	return err
}

// Publish raises the version of a head and of its detail, and adds a job for it.
func (p *Program) Publish(n int, out *Outcome) error {
	const publish = `WITH head AS (UPDATE heads SET version = version + 1 WHERE id = $1 RETURNING id, version),
		detail AS (UPDATE details SET version = head.version FROM head WHERE details.id = head.id)
		INSERT INTO jobs (detail, version) SELECT * FROM head RETURNING version`
	unconfirmed := p.cache.Stats().UnconfirmedWrites
	version, err := p.number(publish, n%programRows)
	if p.cache.Stats().UnconfirmedWrites == unconfirmed {
		out.Version = version
	}
	return err
}

// Work takes the newest job, and reads its detail.
func (p *Program) Work(_ int, out *Outcome) error {
	const take = `DELETE FROM jobs WHERE id = (SELECT id FROM jobs ORDER BY id DESC LIMIT 1 FOR UPDATE SKIP LOCKED)
		RETURNING detail, version`
	var detail, least int64
	err := p.locks.db.QueryRowContext(context.Background(), take).Scan(&detail, &least)
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	if err != nil {
		return err
	}
	version, err := p.number(detailOf, detail)
	if err == nil && version < least {
		out.Broken = fmt.Sprintf("a job for version %d has found version %d", least, version)
	}
	return err
}

// Read reads a head, and then its detail.
func (p *Program) Read(n int, out *Outcome) (err error) {
	out.Version, err = p.number(headOf, n%programRows)
	if err != nil {
		return err
	}
	detail, err := p.number(detailOf, n%programRows)
	if err == nil && detail < out.Version {
		out.Broken = fmt.Sprintf("a read has gone back from version %d to %d", out.Version, detail)
	}
	return err
}

// Sum reads a list of accounts, of which two exchange money only with each other.
func (p *Program) Sum(n int, out *Outcome) error {
	first, other := n%programRows&^1, rand.IntN(programRows)
	const list = "SELECT id, balance FROM accounts WHERE id IN ($1, $2, $3, $4)"
	rows, err := p.db.QueryContext(context.Background(), list, first+1, nil, other, first)
	if err != nil {
		return err
	}
	defer rows.Close()
	sum := 0
	for rows.Next() {
		var id, balance int
		if err := rows.Scan(&id, &balance); err != nil {
			return err
		}
		if id&^1 == first {
			sum += balance
		}
	}
	if sum != 200 {
		out.Broken = fmt.Sprintf("a list has two balances with the sum %d", sum)
	}
	return rows.Err()
}

// Offer checks whether an offer is open now, and a moment ago. It renews one that has long ended.
func (p *Program) Offer(n int, out *Outcome) error {
	const (
		offer = "SELECT begins, ends, (%s BETWEEN begins AND ends) IS TRUE FROM offers WHERE id = $1"
		renew = "UPDATE offers SET begins = now() + interval '150 ms', ends = now() + interval '300 ms' WHERE id = $1"
	)
	var (
		begins, ends sql.NullTime
		isOpen       bool
	)
	from := time.Now().Truncate(time.Microsecond)
	query, args := fmt.Sprintf(offer, "now()"), []any{n % 2}
	isPast := n >= programRows/2
	if isPast {
		from = from.Add(-rand.N[time.Duration](100) * time.Millisecond)
		query, args = fmt.Sprintf(offer, "$2"), append(args, from)
	}
	if err := p.db.QueryRowContext(context.Background(), query, args...).Scan(&begins, &ends, &isOpen); err != nil {
		return err
	}
	to := time.Now()
	if isPast {
		to = from
	}
	isWithin, isOutside := from.After(begins.Time) && to.Before(ends.Time), to.Before(begins.Time) || from.After(ends.Time)
	if (isOpen && isOutside) || (!isOpen && isWithin) {
		out.Broken = fmt.Sprintf("an offer from %v to %v is open at %v: %t", begins.Time, ends.Time, from, isOpen)
	}
	if time.Since(ends.Time) < 100*time.Millisecond {
		return nil
	}
	_, err := p.db.ExecContext(context.Background(), renew, n%2)
	return err
}

// Reread reads one balance several times.
func (p *Program) Reread(n int, _ *Outcome) error {
	for range 8 {
		if _, err := p.number(repeated, n%programRows); err != nil {
			return err
		}
	}
	return nil
}
