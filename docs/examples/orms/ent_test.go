package orms_test

import (
	"context"
	"database/sql/driver"
	"fmt"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"entgo.io/ent/dialect/sql/schema"
	"entgo.io/ent/dialect/sql/sqlgraph"
	"entgo.io/ent/schema/field"
)

// A generated client has thousands of lines. So this test calls the packages that such a client
// calls: schema for migrations, sqlgraph for mutations and edges, and the builder for queries.

// petTables returns the tables of owners and their pets.
func petTables(morePetColumns ...*schema.Column) []*schema.Table {
	id := func() *schema.Column { return &schema.Column{Name: "id", Type: field.TypeInt, Increment: true} }
	name := func() *schema.Column { return &schema.Column{Name: "name", Type: field.TypeString} }
	owners := schema.NewTable("owners").AddPrimary(id()).AddColumn(name())
	edge := &schema.Column{Name: "owner_pets", Type: field.TypeInt, Nullable: true}
	pets := schema.NewTable("pets").AddPrimary(id()).AddColumn(name()).AddColumn(edge)
	pets.AddForeignKey(&schema.ForeignKey{
		Symbol:     "pets_owners_pets",
		Columns:    []*schema.Column{edge},
		RefTable:   owners,
		RefColumns: owners.PrimaryKey,
		OnDelete:   schema.SetNull,
	})
	for _, column := range morePetColumns {
		pets.AddColumn(column)
	}
	return []*schema.Table{owners, pets}
}

func idField(id driver.Value) *sqlgraph.FieldSpec {
	return &sqlgraph.FieldSpec{Column: "id", Type: field.TypeInt, Value: id}
}

func petsEdge(pets ...driver.Value) []*sqlgraph.EdgeSpec {
	target := &sqlgraph.EdgeTarget{IDSpec: idField(nil), Nodes: pets}
	return []*sqlgraph.EdgeSpec{{Rel: sqlgraph.O2M, Table: "pets", Columns: []string{"owner_pets"}, Target: target}}
}

// txDriver runs mutations in an open transaction, like that of a generated client.
type txDriver struct {
	dialect.ExecQuerier
}

func (d txDriver) Tx(context.Context) (dialect.Tx, error) { return dialect.NopTx(d), nil }
func (txDriver) Dialect() string                          { return dialect.Postgres }
func (txDriver) Close() error                             { return nil }

func testEnt(p *program) {
	t, ctx := p.t, p.t.Context()
	var handles []dialect.Driver
	for _, db := range p.dbs {
		handles = append(handles, entsql.OpenDB(dialect.Postgres, db))
	}
	db := handles[0]
	migrate := func(tables []*schema.Table) { check(t, must(schema.NewMigrate(db))(t).Create(ctx, tables...)) }
	migrate(petTables())
	p.watchAll()

	create := func(table, name string, edges []*sqlgraph.EdgeSpec) error {
		spec := sqlgraph.NewCreateSpec(table, idField(nil))
		spec.SetField("name", field.TypeString, name)
		spec.Edges = edges
		return sqlgraph.CreateNode(ctx, db, spec)
	}
	rename := func(db dialect.Driver, table string, id int, name string) {
		spec := sqlgraph.NewUpdateSpec(table, []string{"id", "name"}, idField(id))
		spec.SetField("name", field.TypeString, name)
		check(t, sqlgraph.UpdateNode(ctx, db, spec))
	}
	column := func(db dialect.Driver, from *entsql.Selector, name string) string {
		query, args := from.Select(from.C(name)).OrderBy(from.C("id")).Query()
		var rows entsql.Rows
		check(t, db.Query(ctx, query, args, &rows))
		defer rows.Close()
		var values []string
		check(t, entsql.ScanSlice(rows, &values))
		return fmt.Sprint(values)
	}
	petsOf := func(owner int) *entsql.Selector {
		return sqlgraph.Neighbors(dialect.Postgres, sqlgraph.NewStep(sqlgraph.From("owners", "id", owner),
			sqlgraph.To("pets", "id"), sqlgraph.Edge(sqlgraph.O2M, false, "pets", "owner_pets")))
	}
	ownerOf := func(pet int) *entsql.Selector {
		return sqlgraph.Neighbors(dialect.Postgres, sqlgraph.NewStep(sqlgraph.From("pets", "id", pet),
			sqlgraph.To("owners", "id"), sqlgraph.Edge(sqlgraph.M2O, true, "pets", "owner_pets")))
	}
	pets := newView(p, handles, func(db dialect.Driver) string { return column(db, petsOf(1), "name") })
	owner := newView(p, handles, func(db dialect.Driver) string { return column(db, ownerOf(3), "name") })
	pets.is("[]")

	for _, name := range []string{"Rex", "Tom", "Kit"} {
		check(t, create("pets", name, nil))
	}
	owner.is("[]")
	check(t, create("owners", "Ada", petsEdge(1, 2)))
	pets.is("[Rex Tom]")
	check(t, create("owners", "Bob", petsEdge(3)))
	pets.isStill("[Rex Tom]")
	owner.is("[Bob]")
	rename(db, "owners", 2, "Eve")
	owner.is("[Eve]")
	if err := create("owners", "Sam", petsEdge(3)); !sqlgraph.IsConstraintError(err) {
		t.Errorf("a second owner of a pet has got %v", err)
	}

	for _, end := range []func(dialect.Tx) error{dialect.Tx.Rollback, dialect.Tx.Commit} {
		tx := must(db.Tx(ctx))(t)
		rename(txDriver{tx}, "pets", 1, "Max")
		if got := column(txDriver{tx}, petsOf(1), "name"); got != "[Max Tom]" {
			t.Errorf("the transaction sees %q", got)
		}
		pets.isStill("[Rex Tom]")
		check(t, end(tx))
	}
	pets.is("[Max Tom]")

	migrate(petTables(&schema.Column{Name: "kind", Type: field.TypeString, Default: "dog"}))
	kinds := newView(p, handles, func(db dialect.Driver) string { return column(db, petsOf(1), "kind") })
	kinds.is("[dog dog]")
	spec := sqlgraph.NewDeleteSpec("pets", idField(nil))
	spec.Predicate = entsql.FieldEQ("name", "Tom")
	must(sqlgraph.DeleteNodes(ctx, db, spec))(t)
	kinds.is("[dog]")
}
