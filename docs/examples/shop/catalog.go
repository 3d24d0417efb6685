package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"

	_ "modernc.org/sqlite" // SQLite in Go, without cgo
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

func openCatalog(path string) (catalog, error) {
	db, err := sql.Open("sqlite", path+"?_pragma=busy_timeout(5000)&_pragma=journal_mode(WAL)&_txlock=immediate")
	if err == nil {
		_, err = db.Exec(`CREATE TABLE IF NOT EXISTS products (id TEXT PRIMARY KEY, document TEXT NOT NULL)`)
	}
	return catalog{db}, err
}

// products reads products with one query. Those that do not exist are missing from the result.
func (c catalog) products(ctx context.Context, ids []string) (map[string]product, error) {
	list, err := json.Marshal(ids)
	if err != nil {
		return nil, err
	}
	documents, err := c.column(ctx, `SELECT document FROM products WHERE id IN (SELECT value FROM json_each(?))`, string(list))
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
	return c.column(ctx, `SELECT id FROM products WHERE document->>'category' = ? ORDER BY document->>'cents', id LIMIT ? OFFSET ?`,
		l.Category, perPage, perPage*int(l.Page))
}

// column runs a query whose rows have one string each.
func (c catalog) column(ctx context.Context, query string, args ...any) ([]string, error) {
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
	err = tx.QueryRowContext(ctx, `SELECT document->>'category' FROM products WHERE id = ?`, p.ID).Scan(&oldCategory)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return oldCategory, err
	}
	if _, err := tx.ExecContext(ctx, `INSERT OR REPLACE INTO products VALUES (?, ?)`, p.ID, string(document)); err != nil {
		return oldCategory, err
	}
	return oldCategory, tx.Commit()
}
