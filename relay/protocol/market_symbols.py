"""Numbers of tickers in SBE market data: given by a publisher, learnt by a reader. No socket, clock or thread.

A stream has one publisher at a time. A symbol_id is ``(epoch & 0xFFFFFFFF) << 32 | n`` with n from 1 on, so that an
earlier epoch's number is never mistaken for a current one. Specification: ``proto/spec/0018-market-data-in-sbe.md``.
"""

from __future__ import annotations

from collections import Counter
from enum import StrEnum

from google.protobuf.message import Message

from relay.protocol.codes import RejectReason
from relay.protocol.envelope import EnvelopeError
from relay.protocol.market_sbe import (
    SymbolDefinition,
    decode_with_known_symbols,
    encode_body,
    encode_definition,
    encode_with_known_symbols,
    read_definition,
    ticker_of,
)

__all__ = ["SYMBOLS_MAX", "SbeMarketDecoder", "SbeMarketEncoder", "SbeOutcome"]

SYMBOLS_MAX = 65_536
"""The most tickers that a publisher numbers, and that a reader remembers, in one epoch."""
_EPOCH_MASK = 0xFFFF_FFFF


class SbeOutcome(StrEnum):
    """Why a record yields no message. Each outcome is counted under its name."""

    DEFINITION = "definition"
    UNDEFINED_SYMBOL = "undefined_symbol"
    REFUSED_DEFINITION = "refused_definition"
    UNDECODABLE = "undecodable"


class SbeMarketEncoder:
    """The publisher's side: numbers each ticker, and sends the definition before its first use and to new readers.

    Args:
        epoch: the random u64 that identifies this start of the publisher.

    Raises:
        EnvelopeError: from :meth:`encode`: no protobuf, or the message does not fit SBE; it uses up no number.
    """

    def __init__(self, epoch: int) -> None:
        self.epoch = epoch
        self._base = (epoch & _EPOCH_MASK) << 32
        self._symbol_ids: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._symbol_ids)

    def encode(self, body: bytes) -> tuple[bytes, ...]:
        """Return the SBE record of a Tick, OHLC, Gap or Heartbeat, preceded by a definition if its ticker is new.

        Args:
            body: type id and protobuf, as they go through the sockets.

        Raises:
            KeyError: the message has no form in SBE.
        """
        record = encode_with_known_symbols(body, self._symbol_ids)
        return self._encode_new_ticker(body) if record is None else (record,)

    def known(self, ticker: str) -> bytes | None:
        """Return the definition of a ticker; None when it has no number yet: it gets one with its first message."""
        symbol_id = self._symbol_ids.get(ticker)
        return None if symbol_id is None else self._encode_definition(ticker, symbol_id)

    def definitions(self) -> tuple[bytes, ...]:
        """Return the definitions of all tickers so far, for a reader that joins."""
        return tuple(self._encode_definition(*item) for item in self._symbol_ids.items())

    def _encode_new_ticker(self, body: bytes) -> tuple[bytes, bytes]:
        ticker = ticker_of(body)
        symbol_id = self._next_symbol_id(ticker)
        records = self._encode_definition(ticker, symbol_id), encode_body(body, symbol_id)
        self._symbol_ids[ticker] = symbol_id
        return records

    def _encode_definition(self, ticker: str, symbol_id: int) -> bytes:
        return encode_definition(SymbolDefinition(symbol_id, self.epoch, ticker))

    def _next_symbol_id(self, ticker: str) -> int:
        if len(self._symbol_ids) >= SYMBOLS_MAX:
            text = f"expected at most {SYMBOLS_MAX} tickers of one epoch in SBE; send {ticker[:80]!r} as protobuf"
            raise EnvelopeError(RejectReason.INVALID_FIELD, text)
        return self._base | (len(self._symbol_ids) + 1)


class SbeMarketDecoder:
    """The reader's side: learns ticker numbers and returns messages. No input from a peer raises an error.

    Args:
        symbols_max: how many tickers of one epoch are kept; definitions of more are refused.

    Attributes:
        outcomes: the count of each outcome.
    """

    def __init__(self, *, symbols_max: int = SYMBOLS_MAX) -> None:
        self.outcomes: Counter[SbeOutcome] = Counter()
        self._symbols_max = symbols_max
        self._epoch: int | None = None
        self._tickers: dict[int, str] = {}

    def __len__(self) -> int:
        return len(self._tickers)

    def decode(self, record: bytes) -> Message | SbeOutcome:
        """Return the message of a record of version 0x02, or why it brings none."""
        try:
            message = decode_with_known_symbols(record, self._tickers)
            if message is not None:
                return message
            definition = read_definition(record)
            outcome = SbeOutcome.UNDEFINED_SYMBOL if definition is None else self._register_definition(definition)
        except EnvelopeError:
            outcome = SbeOutcome.UNDECODABLE
        self.outcomes[outcome] += 1
        return outcome

    def _register_definition(self, definition: SymbolDefinition) -> SbeOutcome:
        number = definition.symbol_id
        epoch = definition.epoch
        if number >> 32 != epoch & _EPOCH_MASK or not number & _EPOCH_MASK or not definition.ticker:
            return SbeOutcome.REFUSED_DEFINITION
        if epoch != self._epoch:
            self._epoch = epoch
            self._tickers = {}
        if len(self._tickers) >= self._symbols_max and number not in self._tickers:
            return SbeOutcome.REFUSED_DEFINITION
        is_the_same = self._tickers.setdefault(number, definition.ticker) == definition.ticker
        return SbeOutcome.DEFINITION if is_the_same else SbeOutcome.REFUSED_DEFINITION
