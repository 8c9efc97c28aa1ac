"""Stores the past rows that ingestors fetch on request, of every data kind (spec 0033)."""
