"""Reads of stored data, which first fetch what is missing where the caller asks for that."""
