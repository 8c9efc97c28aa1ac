"""Ticker grammar: ``{SYMBOL}.{EXCHANGE}``, split at the last dot.

``BTC/USDT.BINANCE``, ``BTC/USDT:USDT.BINANCE`` (derivative with its settle asset). The old
``EXCHANGE:BASE/QUOTE`` form is accepted on input and normalised. Assets may have letters and digits of any script, and
the base may have dots (``BRK.BX/USD.KRAKEN``).
"""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass
from fnmatch import fnmatchcase
from string import ascii_lowercase, ascii_uppercase, digits

from relay.errors import PeerError, SettingsError
from relay.protocol.codes import ErrorCode

__all__ = [
    "ASSET_ALIASES",
    "BUILT_IN_EXCHANGES",
    "TICKER_BYTES_MAX",
    "Ticker",
    "check_exchange",
    "check_ticker_pattern",
    "matches_pattern",
    "parse_ticker",
    "typed_ticker",
    "upper_case",
    "wide_pattern",
]

BUILT_IN_EXCHANGES = ("BINANCE", "KRAKEN", "COINBASE")
"""The default wherever a setting lists exchanges."""
TICKER_BYTES_MAX = 128

ASSET_ALIASES = {"XBT": "BTC", "XDG": "DOGE"}
"""Kraken's own asset names, and the usual ones that tickers have."""


def _character_class(signs: str) -> str:
    """Return a regex class of capitals, digits, ``signs`` and all non-ASCII. It is negated to compile faster."""
    others = (code for code in range(128) if chr(code) not in ascii_uppercase + digits + signs)
    return "[^" + "".join(f"\\x{code:02x}" for code in others) + "]"


_ASSET = f"{_character_class('')}{_character_class('_-$')}*"
_SYMBOL = re.compile(rf"(?P<base>{_ASSET}(?:\.{_ASSET})*)/(?P<quote>{_ASSET})(?::(?P<settle>{_ASSET}))?", re.ASCII)
_EXCHANGE = re.compile(r"[A-Z0-9_]+", re.ASCII)
_PATTERN = re.compile(f"{_character_class('_-$./:*')}+", re.ASCII)
_STARS_MAX = 4
_UPPER = str.maketrans(ascii_lowercase, ascii_uppercase)
_LEGACY_TICKER = re.compile(rf"(?P<exchange>[A-Z0-9_]+):(?P<symbol>{_ASSET}/{_ASSET})", re.ASCII)


@dataclass(frozen=True, slots=True)
class Ticker:
    """A market of an exchange, in the unified form.

    Attributes:
        base, quote: assets, upper-case.
        settle: of a contract: its settle asset, then ``-YYMMDD`` if it expires. None for spot.
        exchange: upper-case ``[A-Z0-9_]+``.
    """

    base: str
    quote: str
    exchange: str
    settle: str | None = None

    @property
    def symbol(self) -> str:
        """``BASE/QUOTE`` with ``:SETTLE`` for derivatives."""
        return f"{self.base}/{self.quote}" + (f":{self.settle}" if self.settle else "")

    @property
    def settle_asset(self) -> str | None:
        """The settle asset without the expiry."""
        return self.settle and self.settle.partition("-")[0]

    def __str__(self) -> str:
        return f"{self.symbol}.{self.exchange}"


def upper_case(name: str) -> str:
    """Return a ticker or an exchange with its ASCII letters in upper case. Other scripts have look-alikes."""
    return name.translate(_UPPER)


def typed_ticker(text: str) -> str:
    """Return a ticker that a user gave, in any case, in the unified form.

    Raises:
        SettingsError: INVALID_TICKER.
    """
    try:
        return str(parse_ticker(upper_case(text)))
    except PeerError as error:
        raise SettingsError(str(error), code=error.code) from error


def parse_ticker(text: str) -> Ticker:
    """Parse a ticker, old or new form.

    Raises:
        PeerError: INVALID_TICKER, with the expected form and an example.
    """
    if len(text) <= TICKER_BYTES_MAX:
        old = _LEGACY_TICKER.fullmatch(text)
        if old is not None and "." not in text:
            text = f"{old['symbol']}.{old['exchange']}"
        symbol_text, dot, exchange = text.rpartition(".")
        symbol = _SYMBOL.fullmatch(symbol_text)
        if dot and symbol is not None and _EXCHANGE.fullmatch(exchange) and (text.isascii() or _is_canonical(text)):
            return Ticker(symbol["base"], symbol["quote"], exchange, symbol["settle"])
    raise PeerError(
        f"expected a ticker BASE/QUOTE.EXCHANGE such as BTC/USDT.BINANCE (upper-case), got {text[:TICKER_BYTES_MAX]!r}"
        "; `relay symbols NAME` finds a ticker by another name",
        code=ErrorCode.INVALID_TICKER,
    )


def check_ticker_pattern(text: str) -> str:
    """Return a ticker in the unified form, or a pattern for ``fnmatchcase`` in which only ``*`` is special.

    Raises:
        PeerError: INVALID_TICKER.
    """
    if "*" not in text:
        return str(parse_ticker(text))
    if len(text) > TICKER_BYTES_MAX or text.count("*") > _STARS_MAX or not _PATTERN.fullmatch(text):
        raise PeerError(
            f"expected a pattern such as */USDT.BINANCE (upper-case, at most {_STARS_MAX} stars), "
            f"got {text[:TICKER_BYTES_MAX]!r}",
            code=ErrorCode.INVALID_TICKER,
        )
    return text


def matches_pattern(ticker: str, pattern: str) -> bool:
    """Return whether a ticker matches a pattern. One without an exchange, such as ``*/USDT``, matches any."""
    return fnmatchcase(ticker, pattern) or fnmatchcase(ticker, wide_pattern(pattern))


def wide_pattern(pattern: str) -> str:
    """Return a pattern that ends in an exchange or a star: ``*/USDT`` becomes ``*/USDT.*``."""
    return pattern if "." in pattern or pattern.endswith("*") else f"{pattern}.*"


def check_exchange(text: str) -> str:
    """Return an exchange's name.

    Raises:
        PeerError: INVALID_REQUEST, with the expected form and an example.
    """
    if len(text) > TICKER_BYTES_MAX or _EXCHANGE.fullmatch(text) is None:
        raise PeerError(
            f"expected an exchange such as BINANCE (upper-case), got {text[:TICKER_BYTES_MAX]!r}",
            code=ErrorCode.INVALID_REQUEST,
        )
    return text


def _is_canonical(text: str) -> bool:
    """Return whether text is upper-case NFC, and its non-ASCII characters are letters, marks or digits."""
    return (
        all(one.isascii() or unicodedata.category(one)[0] in "LMN" for one in text)
        and text == unicodedata.normalize("NFC", text.upper())
        # Full-width Latin letters would look like another ticker.
        and not re.search(r"[\uff21-\uff3a]", text)
        and len(text.encode()) <= TICKER_BYTES_MAX
    )
