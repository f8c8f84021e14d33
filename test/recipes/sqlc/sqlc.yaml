version: "2"
sql:
  - engine: postgresql
    schema: [migrations, outbox_types.sql]
    queries: queries.sql
    gen:
      go: {package: db, out: db, sql_package: pgx/v5}
