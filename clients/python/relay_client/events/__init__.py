"""User events: sending them from a strategy, and receiving them."""
