"""What columns are called, and the layouts of files without a header. A new source is a row here, not new code."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from relay.files.forms import FORM_NAMES, plain_name
from relay.model.tickers import Ticker

__all__ = [
    "ALIASES",
    "LAYOUTS",
    "REQUIRED",
    "ROLES",
    "SIDES",
    "TAKER_FLAGS",
    "Layout",
    "count_known_column_names",
    "normalize_column_name",
    "unnamed_last_column_name",
]

_ALIASES = {
    "time": "timens timeopen candledatetime timestamp unix unixtimestamp unixtime epoch opentime opentimestamp "
    "klineopentime starttime start transacttime tradetime tsevent ts t datetime time date gmttime "
    "localtime timeperiodstart createdtime mts datum",
    "clock": "time zeit uhrzeit hour",
    "symbol": "ticker symbol pair productid market instrument instrumentid instrumentname instid s",
    "id": "tradenumber tradeseq tradeid aggtradeid aggregatetradeid sequentialid id tid a",
    "price": "price tradeprice p px",
    "amount": "basevolume baseqty sizebase amount size qty quantity volume vol tradevolume q sz",
    "quote_amount": "quoteamount quoteqty quotequantity volumequote",
    "side": "side takerside aggressorside aggressor direction buysell askbid",
    "maker_side": "makerside",
    "taker_buy": "takerbuy istakerbuy isbuy",
    "buyer_maker": "isbuyermaker buyermaker buyerismaker wasthebuyerthemaker m",
    "is_taker": "crossed",
    "is_maker": "",
    "price_decimals": "pricedecimals",
    "amount_decimals": "amountdecimals",
    "exchange_trade_id": "exchangetradeid trdmatchid execid",
    "is_block": "isblock isblocktrade blocktrade",
    "received_ns": "receivedns",
    "received_us": "localtimestamp receipttimestamp",
    "backfill": "backfill",
    "sequence": "sequence",
    "open": "open openprice openingprice priceopen o",
    "high": "high highprice pricehigh h",
    "low": "low lowprice pricelow l",
    "close": "close closeprice priceclose closelast c last",
    "volume": "basevolume baseassetvolume volumefrom volume vol volumetraded realvolume candleacctradevolume v amount",
    "quote_volume": "quotevolume quoteassetvolume volumeto volumecurrency turnover candleacctradeprice",
    "trades": "trades count numtrades numberoftrades tradecount tradescount",
    "buy_volume": "buyvolume takerbuyvolume takerbuybasevolume takerbuybaseassetvolume",
    "sell_volume": "sellvolume",
    "buy_quote_volume": "takerbuyquotevolume takerbuyquoteassetvolume",
    "vwap": "vwap",
    "period_seconds": "periodseconds",
    "is_final": "isfinal final isclosed closed klineclosed iscomplete complete completed confirm confirmed isconfirmed "
    "isfinished finished x",
    "incomplete": "incomplete",
    "is_provisional": "isprovisional",
}
ALIASES: Final = {role: tuple(names.split()) for role, names in _ALIASES.items()}
"""The normalized column names of each role; the first that a file has is used."""
_ORDER = tuple(ALIASES)
ROLES: Final = {
    "bars": (*_ORDER[: _ORDER.index("id")], *_ORDER[_ORDER.index("open") :]),
    "trades": _ORDER[: _ORDER.index("open")],
}
REQUIRED: Final = {"bars": ("time", "open", "high", "low", "close"), "trades": ("time", "price", "amount")}
_BUY = ("buy", "b", "buyer", "bid")
_SELL = ("sell", "s", "seller", "ask")
_TRUE = ("true", "1", "t", "yes", "wahr")
_FALSE = ("false", "0", "f", "no", "falsch")
SIDES: Final = {
    "taker_buy": (_TRUE, _FALSE),
    "buyer_maker": (_FALSE, _TRUE),
    "maker_side": (_SELL, _BUY),
    "side": (_BUY, _SELL),
}
"""For each role that gives the side: the values that mean the taker bought, and those that mean the taker sold."""
TAKER_FLAGS: Final = {
    "is_taker": ((*_TRUE, "taker"), (*_FALSE, "maker", "m")),
    "is_maker": (_FALSE, _TRUE),
}
"""For each role that says whose side ``side`` is: the values that mean the taker's, and those that mean the maker's."""
_BAR_AND_TRADE_NAMES = frozenset(name for names in ALIASES.values() for name in names)
_ALL_COLUMN_NAMES = _BAR_AND_TRADE_NAMES | FORM_NAMES


@dataclass(frozen=True, slots=True)
class Layout:
    """A known arrangement of columns.

    Attributes:
        roles: the role of each column in order, ``-`` to ignore one; or ``role=name`` pairs for a file with a header.
        optional: how many trailing columns may be absent.
        time_digits: the possible lengths of its integer times, if the source always uses one unit.
        kind: the data kind, unless it is bars or trades. Without a header, the file's name or ``exchange`` must
            show it too.
        zone: the time zone of times that have none.
        exchange: only a ticker of this exchange suggests the layout, because its columns say too little.
        of_contracts: likewise, only a contract does.
        is_signed: sales have negative amounts.
    """

    name: str
    roles: str
    optional: int = 0
    time_digits: tuple[int, ...] = ()
    kind: str = ""
    zone: str = ""
    exchange: str = ""
    of_contracts: bool = False
    is_signed: bool = False

    def suits(self, ticker: Ticker) -> bool:
        """Return whether a file of a ticker may have this layout although ``--layout`` does not name it."""
        return self.exchange in ("", ticker.exchange) and (bool(ticker.settle) or not self.of_contracts)


_SECOND_DIGITS = (9, 10)
_SUBSECOND_DIGITS = (12, 13, 15, 16)
LAYOUTS: Final = (
    Layout("binance-klines", "time,open,high,low,close,volume,-,quote_volume,trades,buy_volume,buy_quote_volume,-", 1),
    Layout("binance-trades", "id,price,amount,quote_amount,time,buyer_maker,-", 1, _SUBSECOND_DIGITS),
    Layout("binance-aggtrades", "id,price,amount,-,-,time,buyer_maker,-", 1, _SUBSECOND_DIGITS),
    Layout("kraken-ohlcvt", "time,open,high,low,close,volume,trades", 0, _SECOND_DIGITS),
    Layout("kraken-ohlc", "time,open,high,low,close,vwap,volume,trades", 0, _SECOND_DIGITS),
    Layout("kraken-trades", "time,price,amount"),
    Layout("kraken-rest-trades", "price,amount,time,side,-,-,id", 1, _SECOND_DIGITS),
    Layout("ccxt-ohlcv", "time,open,high,low,close,volume"),
    Layout("coinbase-candles", "time,low,high,open,close,volume", 0, _SECOND_DIGITS),
    Layout("freqtrade-trades", "time,id,-,side,price,amount,-"),
    Layout("bybit-klines", "time,open,high,low,close,volume,quote_volume", 0, _SUBSECOND_DIGITS),
    Layout("gate-trades", "time,id,price,amount,side", 0, _SECOND_DIGITS),
    Layout(
        "gate-contract-trades",
        "time,id,price,amount",
        0,
        _SECOND_DIGITS,
        exchange="GATE",
        of_contracts=True,
        is_signed=True,
    ),
    Layout("gate-candles", "time,volume,close,high,low,open", 0, _SECOND_DIGITS, exchange="GATE"),
    Layout("mexc-candles", "time=open_time,volume=volume,quote_volume=amount", exchange="MEXC"),
    Layout("metatrader", "time,clock,open,high,low,close,volume"),
    Layout("binance-stream-trades", "id=t,time=T,price=p,amount=q,buyer_maker=m"),
    Layout("coinbase-trades", "id=trade_id,time=time,price=price,amount=size,maker_side=side"),
    Layout(
        "tardis-trades", "symbol=symbol,time=timestamp,received_us=local_timestamp,side=side,price=price,amount=amount"
    ),
    Layout("binance-bookticker", "sequence,bid_price,bid_amount,ask_price,ask_amount,time,-", kind="quote"),
    Layout("binance-fundingrate", "time,interval_hours,rate", kind="funding"),
    Layout("deribit-funding", "time=timestamp,rate=interest_1h", kind="funding"),
    Layout("gate-funding", "time,rate", kind="funding", exchange="GATE", of_contracts=True),
    Layout("freqtrade-funding", "time,rate,-,-,-,-", kind="funding"),
    Layout("binance-metrics", "time=create_time,amount=sum_open_interest", kind="openinterest", zone="UTC"),
    Layout("binance-liquidations", "price=average_price,amount=accumulated_fill_quantity", kind="liquidation"),
)


def normalize_column_name(name: str) -> str:
    """Drop case, punctuation, and a trailing zone or unit: ``Open Time (UTC)`` becomes ``opentime``.

    A translated name after a slash is also dropped, whatever encoding it was read in.
    """
    plain = plain_name(re.sub(r"(?<=[a-z])/[ -~]*[^ -~].*", "", name, flags=re.DOTALL))
    short = re.sub(r"(utc|gmt|ms|us|ns|sec|seconds)$", "", plain)
    return short if plain not in _BAR_AND_TRADE_NAMES and len(short) > 1 and short in ALIASES["time"] else plain


def unnamed_last_column_name(header: Iterable[str]) -> str:
    """Return the name of a last column that a known source leaves out of its header; empty for any other header."""
    # Bybit's monthly spot files have had the unnamed column rpi since March 2025.
    return "rpi" if tuple(header) == ("id", "timestamp", "price", "volume", "side") else ""


def count_known_column_names(names: Iterable[str]) -> int:
    """Return how many of a row's cells are usual column names."""
    return len({normalize_column_name(name) for name in names} & _ALL_COLUMN_NAMES)
