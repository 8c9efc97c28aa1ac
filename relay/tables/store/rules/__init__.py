"""Selects the rows of a batch that are written. Only :func:`relay.tables.store.write.store` calls these rules."""
