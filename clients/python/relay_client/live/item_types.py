"""The class of the items that a topic carries."""

from __future__ import annotations

from collections.abc import Iterable

from relay.errors import SettingsError
from relay.model.kinds.registry import KINDS
from relay.protocol.codes import ErrorCode
from relay.protocol.topics import MarketTopic, StatisticsTopic
from relay_client.values.bar import Bar
from relay_client.values.book import Book
from relay_client.values.feed_events import Gap
from relay_client.values.statistics import ExchangeStatistics
from relay_client.values.symbols import Symbol
from relay_client.values.tick import Tick

__all__ = ["check_item_type"]

_ITEM_TYPES: dict[str, type] = {"tick": Tick, "ohlc": Bar, "gap": Gap, "depth": Book, "market": Symbol}


def check_item_type(wanted: object, topics: Iterable[MarketTopic | StatisticsTopic]) -> None:
    """Raise ``SettingsError`` unless all topics carry items of a class."""
    if not isinstance(wanted, type):
        raise SettingsError(f"of: expected a class such as Tick, Bar or Quote, got {wanted!a:.80}")
    for topic in topics:
        carried = _item_type(topic)
        if not issubclass(carried, wanted):
            advice = "client.books() yields each Book" if wanted is Book else "change the topic, or of"
            raise SettingsError(
                f"expected topics of {wanted.__name__}, got {topic}, which yields {carried.__name__}; {advice}",
                code=ErrorCode.INVALID_TOPIC,
            )


def _item_type(topic: MarketTopic | StatisticsTopic) -> type:
    if isinstance(topic, StatisticsTopic):
        return ExchangeStatistics
    return _ITEM_TYPES.get(topic.kind) or KINDS[topic.kind].value
