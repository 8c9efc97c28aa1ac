"""Candles of the mark price in files."""

from relay.model.kinds.candles.file import candle_form

__all__ = ["FORMS"]

FORMS = (candle_form("mark"),)
