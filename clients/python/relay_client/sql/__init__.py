"""SQL on the tables, with DuckDB in the client."""
