# After a change of the SQL, run "sqlc generate" in this directory. Nothing here is about the cache.
version: "2"
sql:
  - engine: postgresql
    schema: schema.sql
    queries: queries.sql
    gen:
      go:
        package: store
        out: store
        sql_package: pgx/v5
