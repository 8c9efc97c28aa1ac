"""Simulated order books: the generated book, recorded books, and their streaming to subscribers."""
