"""Who may do what: users, keys, passwords, tokens, limits and the audit log."""
