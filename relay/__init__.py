"""Market Relay: a self-hosted relay gateway for market data."""

from relay.released import MOVED, RENAMED, alias_modules

__all__ = ["__version__"]

__version__ = "0.7.0"

alias_modules(__name__, MOVED, RENAMED)
