"""Live feeds: ordering, deduplication and repair."""
