# After a change, run "sqlc generate" in this directory.
version: "2"
sql:
  - engine: postgresql
    schema: schema.sql
    queries: queries.sql
    gen:
      go: {package: queries, out: ., sql_package: pgx/v5, omit_unused_structs: true}
