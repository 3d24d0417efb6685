package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"strings"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	_ "modernc.org/sqlite"             // SQLite in Go, without cgo
)

// product is a document of the catalog.
type product struct {
	ID       string   `json:"id"`
	Name     string   `json:"name"`
	Category string   `json:"category"`
	Cents    int      `json:"cents"`
	GoesWith []string `json:"goes_with"` // IDs of other products
}

// listing names a part of a category, in which the cheapest product is the first.
type listing struct {
	Category string
	Page     uint16 // from 0
}

const perPage = 20

// catalog is the database: a JSON document for each product. It knows nothing of the cache.
type catalog struct{ *sql.DB }

func openCatalog(source string) (catalog, error) {
	driver := "pgx"
	if !strings.Contains(source, "://") {
		driver = "sqlite"
		source += "?_pragma=busy_timeout(5000)&_pragma=journal_mode(WAL)&_txlock=immediate"
	}
	db, err := sql.Open(driver, source)
	if err != nil {
		return catalog{}, err
	}
	const create = `CREATE TABLE IF NOT EXISTS products (id TEXT PRIMARY KEY, document JSONB NOT NULL)`
	if _, err = db.Exec(create); err != nil {
		_, err = db.Exec(create) // it can fail while another replica creates the table
	}
	return catalog{db}, err
}

// products reads products with one query. Those that do not exist are missing from the result.
func (c catalog) products(ctx context.Context, ids []string) (map[string]product, error) {
	params, args := make([]string, len(ids)), make([]any, len(ids))
	for i, id := range ids {
		params[i], args[i] = fmt.Sprint("$", i+1), id
	}
	documents, err := c.column(ctx, `SELECT document FROM products WHERE id IN (`+strings.Join(params, ",")+`)`, args...)
	if err != nil {
		return nil, err
	}
	found := make(map[string]product, len(documents))
	for _, document := range documents {
		var p product
		if err := json.Unmarshal([]byte(document), &p); err != nil {
			return nil, err
		}
		found[p.ID] = p
	}
	return found, nil
}

// ids returns those of the products in a listing, in its order.
func (c catalog) ids(ctx context.Context, l listing) ([]string, error) {
	return c.column(ctx, `SELECT id FROM products WHERE document->>'category' = $1
		ORDER BY CAST(document->>'cents' AS BIGINT), id LIMIT $2 OFFSET $3`,
		l.Category, perPage, perPage*int(l.Page))
}

// column runs a query whose rows have one string each.
func (c catalog) column(ctx context.Context, query string, args ...any) ([]string, error) {
	ctx, span := tracer.Start(ctx, "query")
	defer span.End()
	rows, err := c.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var all []string
	for rows.Next() {
		var s string
		if err := rows.Scan(&s); err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, rows.Err()
}

// save adds or replaces a product. It returns the category that the product was in, or that of a
// new one. It does so even with an error, because a commit that fails may have been made.
func (c catalog) save(ctx context.Context, p product) (oldCategory string, err error) {
	oldCategory = p.Category
	document, err := json.Marshal(p)
	if err != nil {
		return oldCategory, err
	}
	tx, err := c.BeginTx(ctx, nil) // so that nobody moves the product in between
	if err != nil {
		return oldCategory, err
	}
	defer func() { _ = tx.Rollback() }() // it fails after a commit
	const insertOrLock = `INSERT INTO products VALUES ($1, $2)
		ON CONFLICT (id) DO UPDATE SET id = excluded.id RETURNING document->>'category'`
	if err := tx.QueryRowContext(ctx, insertOrLock, p.ID, string(document)).Scan(&oldCategory); err != nil {
		return oldCategory, err
	}
	if _, err := tx.ExecContext(ctx, `UPDATE products SET document = $1 WHERE id = $2`, string(document), p.ID); err != nil {
		return oldCategory, err
	}
	return oldCategory, tx.Commit()
}
