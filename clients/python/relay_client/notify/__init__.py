"""``relay notify``: sends a user's events, and notices about the relay's health, to chats, mail and webhooks."""
