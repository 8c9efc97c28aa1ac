"""What the tables' rows mean, and pure functions on them. No I/O."""
