"""``relay watch``."""
