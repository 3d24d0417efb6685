package service

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"

	_ "modernc.org/sqlite" // the driver
)

// User is a row of the database.
type User struct {
	ID   int    `json:"id"`
	Name string `json:"name"`
	Team string `json:"team"`
}

// DB has the users.
type DB struct {
	sql     *sql.DB
	queries atomic.Int64
}

func open(file string) (*DB, error) {
	db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(5000)&_txlock=immediate")
	if err != nil {
		return nil, err
	}
	_, err = db.Exec(`CREATE TABLE IF NOT EXISTS users (id INTEGER PRIMARY KEY, name TEXT NOT NULL, team TEXT NOT NULL)`)
	return &DB{sql: db}, err
}

// User returns a user, or sql.ErrNoRows.
func (db *DB) User(ctx context.Context, id int) (u User, err error) {
	db.queries.Add(1)
	err = db.sql.QueryRowContext(ctx, `SELECT id, name, team FROM users WHERE id = ?`, id).Scan(&u.ID, &u.Name, &u.Team)
	return u, err
}

// Team returns the users of a team.
func (db *DB) Team(ctx context.Context, name string) ([]User, error) {
	db.queries.Add(1)
	rows, err := db.sql.QueryContext(ctx, `SELECT id, name, team FROM users WHERE team = ? ORDER BY id`, name)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	users := []User{}
	for rows.Next() {
		var u User
		if err := rows.Scan(&u.ID, &u.Name, &u.Team); err != nil {
			return nil, err
		}
		users = append(users, u)
	}
	return users, rows.Err()
}

// save creates or changes a user, and returns the team that it had before.
func (db *DB) save(ctx context.Context, u User) (oldTeam string, err error) {
	tx, err := db.sql.BeginTx(ctx, nil)
	if err != nil {
		return "", err
	}
	defer tx.Rollback() //nolint:errcheck // it fails after a commit
	err = tx.QueryRowContext(ctx, `SELECT team FROM users WHERE id = ?`, u.ID).Scan(&oldTeam)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return "", err
	}
	if _, err := tx.ExecContext(ctx, `INSERT OR REPLACE INTO users VALUES (?, ?, ?)`, u.ID, u.Name, u.Team); err != nil {
		return "", err
	}
	return oldTeam, tx.Commit()
}
