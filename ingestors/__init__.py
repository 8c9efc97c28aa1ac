"""Ingestors: slot workers that fetch from exchanges and write to the event log."""

from ingestors.released import MOVED, RENAMED
from relay.released import alias_modules

alias_modules(__name__, MOVED, RENAMED)
