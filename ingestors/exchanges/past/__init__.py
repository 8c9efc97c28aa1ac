"""Sources of past rows, which adapters declare by data kind (spec 0033)."""
