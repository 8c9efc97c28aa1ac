"""How the reads of ``relay.tables.port`` travel between a client and the reader process (spec 0029)."""
