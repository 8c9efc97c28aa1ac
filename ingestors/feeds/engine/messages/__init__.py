"""The stages of a feed without consecutive ids: ordering, joining, numbering, and suppressing stale states."""
