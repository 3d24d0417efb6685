package orms_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"testing/fstest"

	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"github.com/uptrace/bun/driver/pgdriver"
	"github.com/uptrace/bun/migrate"

	"github.com/p2pcache/p2pcache/internal/pgtest"
)

type Author struct {
	ID      int64 `bun:",pk,autoincrement"`
	Name    string
	Emails  []string `bun:",array"`
	Stories []*Story `bun:"rel:has-many,join:id=author_id"`
}

type Story struct {
	ID       int64 `bun:",pk,autoincrement"`
	Title    string
	AuthorID int64
	Author   *Author `bun:"rel:belongs-to,join:author_id=id"`
}

var storyMigrations = fstest.MapFS{
	"1_stories.tx.up.sql": {Data: []byte(`
CREATE TABLE authors (id bigserial PRIMARY KEY, name varchar, emails varchar[]);
--bun:split
CREATE TABLE stories (id bigserial PRIMARY KEY, title varchar, author_id bigint REFERENCES authors);
`)},
	"2_watch.up.sql": {Data: []byte("SELECT p2pcache.watch_all()")},
}

func withPgdriver(p *program) driver.Connector {
	return pgdriver.NewConnector(
		pgdriver.WithNetwork("unix"),
		pgdriver.WithAddr(fmt.Sprint(p.server.Dir, "/.s.PGSQL.", pgtest.Port)),
		pgdriver.WithInsecure(true),
		pgdriver.WithUser("app"),
		pgdriver.WithDatabase(p.name),
		pgdriver.WithApplicationName(p.name),
		pgdriver.WithTimeout(patience),
	)
}

// bun puts its arguments into the text of a query.
func testBun(p *program) {
	t, ctx := p.t, p.t.Context()
	var handles []*bun.DB
	for _, db := range p.dbs {
		handles = append(handles, bun.NewDB(db, pgdialect.New()))
	}
	db := handles[0]
	migrations := migrate.NewMigrations()
	check(t, migrations.Discover(storyMigrations))
	migrator := migrate.NewMigrator(db, migrations)
	check(t, migrator.Init(ctx))
	must(migrator.Migrate(ctx))(t)

	show := func(db bun.IDB, id int) string {
		var author Author
		inOrder := func(q *bun.SelectQuery) *bun.SelectQuery { return q.Order("id") }
		check(t, db.NewSelect().Model(&author).Relation("Stories", inOrder).Where("id = ?", id).Scan(ctx))
		text := fmt.Sprint(author.Name, " ", author.Emails)
		for _, story := range author.Stories {
			text += ", " + story.Title
		}
		return text
	}
	first := newView(p, handles, func(db *bun.DB) string { return show(db, 1) })
	second := newView(p, handles, func(db *bun.DB) string { return show(db, 2) })
	page := newView(p, handles, func(db *bun.DB) string {
		var stories []Story
		count := must(db.NewSelect().Model(&stories).Relation("Author").
			Where("title LIKE ?", "T%").Order("story.id").Limit(1).ScanAndCount(ctx))(t)
		if count == 0 {
			return "none"
		}
		return fmt.Sprintf("%s by %s, of %d", stories[0].Title, stories[0].Author.Name, count)
	})
	page.is("none")

	authors := []Author{{Name: "Ada", Emails: []string{"ada@example.com"}}, {Name: "O'Hara"}}
	must(db.NewInsert().Model(&authors).Exec(ctx))(t)
	first.is("Ada [ada@example.com]")
	second.is("O'Hara []")
	stories := []Story{{Title: "Tea", AuthorID: authors[0].ID}, {Title: "Toast", AuthorID: authors[0].ID}}
	must(db.NewInsert().Model(&stories).Exec(ctx))(t)
	second.isStill("O'Hara []")
	first.is("Ada [ada@example.com], Tea, Toast")
	page.is("Tea by Ada, of 2")

	check(t, db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
		must(tx.NewUpdate().Model(&Author{ID: 1, Name: "Grace"}).WherePK().Exec(ctx))(t)
		wantError(t, tx.RunInTx(ctx, nil, func(ctx context.Context, nested bun.Tx) error {
			must(nested.NewDelete().Model(&stories).WherePK().Exec(ctx))(t)
			return errUndo
		}), errUndo)
		if got := show(tx, 1); got != "Grace [], Tea, Toast" {
			t.Errorf("the transaction sees %q", got)
		}
		first.isStill("Ada [ada@example.com], Tea, Toast")
		return nil
	}))
	first.is("Grace [], Tea, Toast")
	page.is("Tea by Grace, of 2")

	moved := Story{ID: 1, Title: "Tea", AuthorID: 2}
	must(db.NewInsert().Model(&moved).On("CONFLICT (id) DO UPDATE").Set("author_id = EXCLUDED.author_id").Exec(ctx))(t)
	first.is("Grace [], Toast")
	second.is("O'Hara [], Tea")
	page.is("Tea by O'Hara, of 2")
	wantError(t, db.NewSelect().Model(&Author{ID: 3}).WherePK().Scan(ctx), sql.ErrNoRows)
}

// With pgdriver, a prepared statement is not cached: its arguments are sent in another way.
func testBunAndPreparedStatements(p *program) {
	testBun(p)
	t, ctx := p.t, p.t.Context()
	var statements []bun.Stmt
	for _, db := range p.dbs {
		stmt, err := bun.NewDB(db, pgdialect.New()).PrepareContext(ctx, "SELECT name FROM authors WHERE id = $1")
		check(t, err)
		statements = append(statements, stmt)
	}
	prepared := newView(p, statements, func(stmt bun.Stmt) (name string) {
		check(t, stmt.QueryRowContext(ctx, 1).Scan(&name))
		return name
	})
	prepared.is("Grace")
	must(p.dbs[0].ExecContext(ctx, "UPDATE authors SET name = 'Eve'"))(t)
	prepared.is("Eve")
}
