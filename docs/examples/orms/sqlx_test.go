package orms_test

import (
	"database/sql"
	"fmt"

	"github.com/jmoiron/sqlx"
)

const peopleSchema = `
CREATE TABLE place (telcode int PRIMARY KEY, country text NOT NULL, city text);
CREATE TABLE person (id int PRIMARY KEY, name text NOT NULL, telcode int REFERENCES place)`

type place struct {
	TelCode int
	Country string
	City    sql.NullString
}

type person struct {
	ID      int
	Name    string
	TelCode int
	Home    place `db:"home"`
}

func testSQLX(p *program) {
	t, ctx := p.t, p.t.Context()
	var handles []*sqlx.DB
	for _, db := range p.dbs {
		handles = append(handles, sqlx.NewDb(db, "postgres"))
	}
	db := handles[0]
	db.MustExecContext(ctx, peopleSchema)
	p.watchAll()

	const withHome = `SELECT p.*, h.country AS "home.country", h.city AS "home.city"
		FROM person p JOIN place h USING (telcode) WHERE p.id = $1`
	show := func(q sqlx.QueryerContext) string {
		var found person
		check(t, sqlx.GetContext(ctx, q, &found, withHome, 1))
		return fmt.Sprintf("%s in %s %q", found.Name, found.Home.Country, found.Home.City.String)
	}
	first := newView(p, handles, func(db *sqlx.DB) string { return show(db) })
	names := newView(p, handles, func(db *sqlx.DB) string {
		query, args, err := sqlx.In("SELECT name FROM person WHERE id IN (?) ORDER BY id", []int{2, 3})
		check(t, err)
		var names []string
		check(t, db.SelectContext(ctx, &names, db.Rebind(query), args...))
		return fmt.Sprint(names)
	})
	var statements []*sqlx.NamedStmt
	for _, db := range handles {
		statements = append(statements, must(db.PrepareNamedContext(ctx, "SELECT * FROM place WHERE telcode = :telcode"))(t))
	}
	prepared := newView(p, statements, func(stmt *sqlx.NamedStmt) string {
		row := map[string]any{}
		check(t, stmt.QueryRowxContext(ctx, place{TelCode: 65}).MapScan(row))
		return fmt.Sprint(row)
	})
	names.is("[]")

	places := []place{{TelCode: 65, Country: "Singapore"}, {TelCode: 44, Country: "UK"}}
	people := []person{{ID: 1, Name: "Ada", TelCode: 44}, {ID: 2, Name: "Bob", TelCode: 65}}
	must(db.NamedExecContext(ctx, "INSERT INTO place (telcode, country) VALUES (:telcode, :country)", places))(t)
	must(db.NamedExecContext(ctx, "INSERT INTO person (id, name, telcode) VALUES (:id, :name, :telcode)", people))(t)
	names.is("[Bob]")
	first.is(`Ada in UK ""`)
	prepared.is("map[city:<nil> country:Singapore telcode:65]")

	setCity := must(db.PreparexContext(ctx, "UPDATE place SET city = $1 WHERE telcode = $2"))(t)
	setCity.MustExecContext(ctx, "Jurong", 65)
	first.isStill(`Ada in UK ""`)
	prepared.is("map[city:Jurong country:Singapore telcode:65]")

	for _, end := range []func(*sqlx.Tx) error{(*sqlx.Tx).Rollback, (*sqlx.Tx).Commit} {
		tx := db.MustBeginTx(ctx, nil)
		tx.StmtxContext(ctx, setCity).MustExecContext(ctx, "London", 44)
		if got := show(tx); got != `Ada in UK "London"` {
			t.Errorf("the transaction sees %q", got)
		}
		first.isStill(`Ada in UK ""`)
		check(t, end(tx))
	}
	first.is(`Ada in UK "London"`)

	var id int
	check(t, db.GetContext(ctx, &id, "INSERT INTO person VALUES (3, 'Eve', 65) RETURNING id"))
	names.is("[Bob Eve]")
	wantError(t, db.GetContext(ctx, &person{}, withHome, 4), sql.ErrNoRows)
}
