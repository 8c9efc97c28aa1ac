"""Immutable results that several parts of the SDK return: bars, markets, statistics."""
