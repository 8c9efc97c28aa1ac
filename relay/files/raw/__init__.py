"""Raw messages: what the ingestors received lately, as captures in compressed blocks (decision 0086)."""
