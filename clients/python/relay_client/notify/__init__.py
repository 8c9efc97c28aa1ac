"""``relay notify``: sends a user's events, and news of the relay itself, to chats, mail and webhooks."""
