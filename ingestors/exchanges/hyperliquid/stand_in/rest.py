"""Hyperliquid REST: every query is a POST to ``/info``, and only the newest 5,000 candles exist."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any

from ingestors.simulation.answers import Handler, RestRequest, RestResponse, json_answer
from ingestors.simulation.books.stream import best_texts
from ingestors.simulation.channel_session import asked_object
from ingestors.simulation.contract_state import settlements
from ingestors.simulation.plain_rest import PlainRest, TradeTexts
from ingestors.simulation.records import MarketSource, SimulatedListing
from relay.model.periods import MILLISECOND_NS, parse_period

__all__ = ["HyperliquidRest", "trade_row"]

_CANDLES_KEPT = 5_000
_RECENT_TRADES = 10
_HASH_MULTIPLIER = 0x9E3779B97F4A7C15


def trade_row(name: str, trade: TradeTexts) -> dict[str, object]:
    """Return a trade as REST and the socket write it; its id is a hash of 50 bits."""
    head: dict[str, object] = {"coin": name, "side": "B" if trade.taker_buy else "A", "px": trade.price}
    return head | {"sz": trade.amount, "time": trade.time_ms, "tid": trade.number * _HASH_MULTIPLIER % 2**50}


class HyperliquidRest(PlainRest):
    """Simulates Hyperliquid's REST API."""

    name = "hyperliquid"
    allowance = (1_200, 60)

    @staticmethod
    def name_of(listing: SimulatedListing) -> str:
        """Return a market's ``coin``."""
        return listing.base if listing.settle else f"{listing.base}/{listing.quote}"

    def routes(self) -> Mapping[str, Handler]:
        """Return the handler."""
        return {"POST /info": self._info}

    def failure(self, status: int, *, code: int | str | None = None, message: str | None = None) -> RestResponse:
        """Return ``null``: errors have only a status."""
        del code, message
        return json_answer(None, status=status or 500)

    def _weight(self, call: RestRequest) -> int:
        return 2 if asked_object(call.body).get("type") in ("exchangeStatus", "l2Book") else 20

    def _charge_rows_and_answer(
        self, rows: Sequence[object], call: RestRequest, *, rows_per_weight: int
    ) -> RestResponse:
        self._windows[""].add(len(rows) // rows_per_weight, wall_ns=call.wall_ns)
        return json_answer(rows)

    def _info(self, call: RestRequest) -> RestResponse:  # noqa: PLR0911 - one for each query
        asked = asked_object(call.body)
        match asked.get("type"):
            case "exchangeStatus":
                return json_answer({"specialStatuses": None, "time": call.now_ns // MILLISECOND_NS})
            case "perpDexs":
                return json_answer([None])
            case "metaAndAssetCtxs" if not asked.get("dex"):
                return json_answer(self._perpetual_meta_and_contexts(call))
            case "spotMeta" | "spotMetaAndAssetCtxs" as query:
                return json_answer(
                    self._spot_meta_and_contexts(call)[0] if query == "spotMeta" else self._spot_meta_and_contexts(call)
                )
            case "candleSnapshot":
                return self._charge_rows_and_answer(self._bars(asked["req"], call), call, rows_per_weight=60)
            case "fundingHistory":
                return self._charge_rows_and_answer(self._funding(asked, call), call, rows_per_weight=20)
            case "l2Book":
                bid, bid_amount, ask, ask_amount = best_texts(self._market(asked.get("coin"), call), call.now_ns)
                levels = [[{"px": bid, "sz": bid_amount, "n": 1}], [{"px": ask, "sz": ask_amount, "n": 1}]]
                return json_answer({"coin": asked["coin"], "time": call.now_ns // MILLISECOND_NS, "levels": levels})
            case "recentTrades":
                trades = self._trades(self._market(asked.get("coin"), call), call, _RECENT_TRADES)
                return json_answer([trade_row(asked["coin"], one) for one in reversed(trades)])
        return self.failure(422)

    def _funding(self, asked: Mapping[str, Any], call: RestRequest) -> list[object]:
        span = int(asked["startTime"]), int(asked.get("endTime", call.now_ns))
        found = settlements(self._market(asked["coin"], call), span, now_ns=call.now_ns, is_hourly=True)
        return [{"coin": asked["coin"], "fundingRate": rate, "time": time_ms} for time_ms, rate in islice(found, 500)]

    def _context(self, source: MarketSource, call: RestRequest) -> dict[str, str]:
        day = self._day(source, call)
        prices = {"prevDayPx": day.open, "markPx": day.close, "midPx": day.close}
        return prices | {"dayNtlVlm": day.value, "dayBaseVlm": day.volume}

    def _perpetual_meta_and_contexts(self, call: RestRequest) -> list[object]:
        listed = {name: one for name, one in self._listed(call).items() if one.listing.settle}
        universe = [{"name": name, "szDecimals": one.listing.size_decimals} for name, one in listed.items()]
        return [{"universe": universe}, [self._context(one, call) for one in listed.values()]]

    def _spot_meta_and_contexts(self, call: RestRequest) -> list[object]:
        listed = {name: one for name, one in self._listed(call).items() if not one.listing.settle}
        assets = {"USDC": 8} | {one.listing.base: one.listing.size_decimals for one in listed.values()}
        tokens = [{"name": name, "szDecimals": size, "index": at} for at, (name, size) in enumerate(assets.items())]
        universe = [
            {"name": name, "tokens": [list(assets).index(one.listing.base), 0], "index": at}
            for at, (name, one) in enumerate(listed.items())
        ]
        contexts = [self._context(one, call) | {"coin": name} for name, one in listed.items()]
        return [{"tokens": tokens, "universe": universe}, contexts]

    def _bars(self, asked: Mapping[str, Any], call: RestRequest) -> list[object]:
        source = self._market(asked["coin"], call)
        seconds = parse_period(asked["interval"])
        start_ms = max(int(asked["startTime"]), call.now_ns // MILLISECOND_NS - _CANDLES_KEPT * seconds * 1_000)
        rows = self._candles(source, call, seconds, (start_ms, int(asked["endTime"]) + 1), _CANDLES_KEPT, newest=False)
        return [dict(zip("tohlcv", row[:6], strict=True)) for row in rows]
