"""History jobs: paging an exchange, and what its answers prove."""
