"""Replaces the market data methods of one ccxt object.

``relay run`` copies this package into programs of other environments, under another name. So it imports only the
standard library and ccxt, and its own modules by relative names.
"""

from .attachment import Attachment
from .tally import Tally

__all__ = ["Attachment", "Tally"]
