"""The stages of a book's feed: its ordering and resynchronization, and the joiners of connections and of attempts."""
