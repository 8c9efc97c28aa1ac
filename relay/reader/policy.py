"""Who may read what, and how much. No I/O."""

from __future__ import annotations

from collections import Counter

from relay.access.table import Caller, Role
from relay.model.periods import DAY_NS
from relay.model.times import format_ns
from relay.protocol.v1.read_pb2 import ReadRequest
from relay.tables.wire.declaration import TickerScope, reads_for

__all__ = ["ReadPolicy"]


class ReadPolicy:
    """Checks role, ticker list and the bytes that this reader has sent to a user in the UTC day."""

    def __init__(self) -> None:
        self._day = 0
        self.sent = Counter[str]()

    def check(self, caller: Caller, request: ReadRequest, now_ns: int) -> None:
        """Raise ``AccessError`` unless the caller may start this read."""
        caller.require(Role.READ)
        match reads_for(request)[0].scope:
            case TickerScope.NONE:
                pass
            case TickerScope.ALLOWED:
                request.allowed[:] = caller.user.tickers
            case TickerScope.SEVERAL:
                for ticker in request.tickers:
                    caller.require_ticker(ticker)
            case TickerScope.ONE | TickerScope.ONE_OR_ALL if request.ticker:
                caller.require_ticker(request.ticker)
            case _ if not caller.has_all_tickers:
                raise caller.outside_ticker_list_error("a read across all tickers")
        if (day := now_ns // DAY_NS) != self._day:
            self._day = day
            self.sent = Counter()
        if self.sent[caller.name] >= caller.user.limits.read_bytes_per_day:
            raise caller.over_limit_error("read_bytes_per_day", f"wait until {format_ns((day + 1) * DAY_NS)}")
