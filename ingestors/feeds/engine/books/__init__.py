"""The stages of a book feed: ordering, resynchronization, and switching between connections or attempts."""
