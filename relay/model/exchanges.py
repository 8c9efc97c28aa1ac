"""The exchanges that have an adapter, with what must be known of each where the adapters are not installed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import date
from types import MappingProxyType
from typing import Literal, NamedTuple

from relay.model.books.evidence import BookEvidence
from relay.model.exchange_symbols import (
    binance_symbols,
    bybit_symbols,
    deribit_symbols,
    krakenfutures_symbols,
    okx_symbols,
    upbit_symbols,
)
from relay.model.tickers import Ticker

__all__ = ["EXCHANGES", "CandleConventions", "ExchangeFacts", "InverseSizes", "MarketGroup", "TardisNames", "facts_of"]

MarketGroup = Literal["spot", "contracts"]
_ALL: tuple[MarketGroup, ...] = ("spot", "contracts")


class CandleConventions(NamedTuple):
    """The ways in which a correct candle may differ from the sum of the published trades.

    Attributes:
        aggregate_ns: a published trade aggregates fills over this time, and has the first fill's time. Candles count
            single fills.
        omits_blocks: block trades may be left out.
        opens_at: which price a candle opens at. If it is unknown, the open is not compared.
        has_float_volumes: volumes may have the rounding errors of binary floats.
        has_exact_quote_volume: it is the sum of the trades' values. Other exchanges round or estimate it.
    """

    aggregate_ns: int = 0
    omits_blocks: bool = False
    opens_at: Literal["first trade", "previous close", "unknown"] = "unknown"
    has_float_volumes: bool = False
    has_exact_quote_volume: bool = False


class TardisNames(NamedTuple):
    """An exchange's names in Tardis's files, which differ between its types of market.

    Attributes:
        inverse, dated: if such contracts have a name of their own.
        spot_symbols: the pattern of spot symbols, if spot markets share the name of the contracts.
    """

    spot: str = ""
    contracts: str = ""
    inverse: str = ""
    dated: str = ""
    spot_symbols: str = ""


class InverseSizes(NamedTuple):
    """How many dollars one inverse contract is worth."""

    bitcoin: int = 1
    others: int = 1


class ExchangeFacts(NamedTuple):
    """What clients, imports and verification know of an exchange. Tests compare the facts with its adapter.

    The sources of the facts for verification are in ``docs/decisions/0090``.

    Attributes:
        books: the evidence of its live books, the weakest if it has several.
        candles: by default the most lenient conventions.
        contract_candles: if they differ from ``candles``.
        has_quotes_from_books: its quotes are read off the book, and so repeat its errors.
        has_shared_sequences: its quotes report every change of the best levels, with the book's sequence number.
        has_all_liquidations: it is known to publish every liquidation, and not a sample.
        has_sampled_liquidations: it is known to publish only a sample.
        local_numbers: the markets whose feed numbers the trades itself (decision 0081).
        has_counted_downloads: although it does so, the ids in the exchange's downloads rise by one in each market.
        has_aggregated_contract_trades: the feed of a contract has aggregates, whose ids are not those of the trades.
        has_contract_sizes: amounts count contracts, and only the market list states the size of each.
        inverse_sizes: if they follow from the ticker.
        undated: the feeds whose messages have no exchange time, each with its data kind.
        states_funding_interval: its derivative tickers have the funding interval.
        has_two_sided_interest: the open interest that it publishes is the sum of longs and shorts.
        has_whole_snapshots: a snapshot of its book has every level.
        has_unbounded_deltas: the deltas of its book cover all prices, also those beyond the snapshot.
        has_maker_sides: the side of its trades is the maker's.
        has_numbered_sides: its files write a sale as 1 and a purchase as 2.
        absent_quote: the pattern of the number that its files write for an empty side of a quote.
        unit_cautions: by data kind, a note on values whose unit a file of Tardis does not show.
        nautilus_contracts: the pattern of the NautilusTrader symbols that name a contract.
        symbols: returns the possible native symbols of a market, given its expiry.
        bars_settling_seconds: how long its candles may still change, if that is known (decision 0026).
        assets: the usual name of a coin, by the base of its tickers if the two differ.
        contract_assets: the same for names that only its contracts have.
        feeds_max: the subscriptions that one address gets, if they are limited.
    """

    books: BookEvidence | None = None
    candles: CandleConventions = CandleConventions(omits_blocks=True, has_float_volumes=True)
    contract_candles: CandleConventions | None = None
    has_quotes_from_books: bool = False
    has_shared_sequences: bool = False
    has_all_liquidations: bool = False
    has_sampled_liquidations: bool = False
    local_numbers: tuple[MarketGroup, ...] = ()
    has_counted_downloads: bool = False
    has_aggregated_contract_trades: bool = False
    has_contract_sizes: bool = False
    inverse_sizes: InverseSizes | None = None
    undated: tuple[tuple[MarketGroup, str], ...] = ()
    states_funding_interval: bool = True
    has_two_sided_interest: bool = False
    has_whole_snapshots: bool = False
    has_unbounded_deltas: bool = False
    has_maker_sides: bool = False
    has_numbered_sides: bool = False
    absent_quote: str = ""
    unit_cautions: tuple[tuple[str, str], ...] = ()
    tardis: TardisNames = TardisNames()
    nautilus_contracts: str = ""
    symbols: Callable[[Ticker, date | None], tuple[str, ...]] | None = None
    bars_settling_seconds: int | None = None
    feeds_max: int | None = None
    assets: Mapping[str, str] = MappingProxyType({})
    contract_assets: Mapping[str, str] = MappingProxyType({})


EXCHANGES = {
    "BINANCE": ExchangeFacts(
        BookEvidence.SEQUENCE,
        CandleConventions(opens_at="first trade", has_exact_quote_volume=True),
        CandleConventions(aggregate_ns=100_000_000, has_exact_quote_volume=True),
        has_shared_sequences=True,
        has_sampled_liquidations=True,
        has_aggregated_contract_trades=True,
        inverse_sizes=InverseSizes(bitcoin=100, others=10),
        undated=(("spot", "quote"),),
        has_unbounded_deltas=True,
        tardis=TardisNames("binance", "binance-futures", inverse="binance-delivery"),
        nautilus_contracts=r".+([-_]PERP|_\d{6})",
        symbols=binance_symbols,
        assets={"LUNA2": "LUNA", "RAYSOL": "RAY", "BEAMX": "BEAM", "RONIN": "RON", "DODOX": "DODO"},
        bars_settling_seconds=300,
    ),
    "KRAKEN": ExchangeFacts(
        BookEvidence.CHECKSUM,
        CandleConventions(),
        undated=(("spot", "quote"),),
        bars_settling_seconds=300,
    ),
    "COINBASE": ExchangeFacts(
        BookEvidence.NONE,
        CandleConventions(has_float_volumes=True),
        has_quotes_from_books=True,
        has_whole_snapshots=True,
        has_maker_sides=True,
    ),
    "OKX": ExchangeFacts(
        BookEvidence.SEQUENCE,
        CandleConventions(),
        has_sampled_liquidations=True,
        has_contract_sizes=True,
        tardis=TardisNames("okex", "okex-swap", dated="okex-futures"),
        nautilus_contracts=".+-.+-.+",
        symbols=okx_symbols,
    ),
    "BYBIT": ExchangeFacts(
        BookEvidence.SEQUENCE,
        CandleConventions(omits_blocks=True, opens_at="previous close"),
        has_all_liquidations=True,
        local_numbers=_ALL,
        inverse_sizes=InverseSizes(),
        has_two_sided_interest=True,
        tardis=TardisNames("bybit-spot", "bybit"),
        nautilus_contracts=".+-(LINEAR|INVERSE|OPTION)",
        symbols=bybit_symbols,
        assets={"LUNA2": "LUNA", "PUMPFUN": "PUMP", "RAYDIUM": "RAY", "SOLAYER": "LAYER", "NEIROCTO": "NEIRO"},
    ),
    "DERIBIT": ExchangeFacts(
        BookEvidence.SEQUENCE,
        has_all_liquidations=True,
        inverse_sizes=InverseSizes(),
        has_whole_snapshots=True,
        tardis=TardisNames(contracts="deribit", spot_symbols=r"[A-Z0-9]+[_/][A-Z0-9]+"),
        symbols=deribit_symbols,
    ),
    "HYPERLIQUID": ExchangeFacts(
        BookEvidence.WHOLE,
        CandleConventions(),
        local_numbers=_ALL,
        undated=(("contracts", "derivative"),),
        has_two_sided_interest=True,
        tardis=TardisNames(contracts="hyperliquid", spot_symbols=r"[^:]*[@/][^:]*"),
        feeds_max=1_000,
    ),
    "GATE": ExchangeFacts(
        BookEvidence.SEQUENCE,
        has_sampled_liquidations=True,
        local_numbers=_ALL,
        has_counted_downloads=True,
        has_contract_sizes=True,
        has_numbered_sides=True,
        unit_cautions=(("derivative", "open interest is read as that of one side; in 2026 Gate's own counts both"),),
        tardis=TardisNames("gate-io", "gate-io-futures"),
        assets={"MBABYDOGE": "1MBABYDOGE"},
    ),
    "BITGET": ExchangeFacts(
        BookEvidence.SEQUENCE,
        has_sampled_liquidations=True,
        local_numbers=_ALL,
        states_funding_interval=False,
        absent_quote=r"^-999999(\.0*)?$",
        unit_cautions=(
            ("liquidation", "amounts are read as coins; if they are Bitget's own, first divide them by the price"),
        ),
        tardis=TardisNames("bitget", "bitget-futures"),
    ),
    "KUCOIN": ExchangeFacts(
        BookEvidence.SEQUENCE,
        local_numbers=_ALL,
        has_contract_sizes=True,
        tardis=TardisNames("kucoin", "kucoin-futures"),
    ),
    "BINANCEUS": ExchangeFacts(
        BookEvidence.SEQUENCE,
        CandleConventions(opens_at="first trade"),
        has_shared_sequences=True,
        local_numbers=_ALL,
        has_counted_downloads=True,
        undated=(("spot", "quote"),),
        has_unbounded_deltas=True,
        tardis=TardisNames("binance-us"),
    ),
    "KRAKENFUTURES": ExchangeFacts(
        BookEvidence.SEQUENCE,
        CandleConventions(omits_blocks=True, opens_at="previous close", has_float_volumes=True),
        has_quotes_from_books=True,
        has_all_liquidations=True,
        local_numbers=_ALL,
        inverse_sizes=InverseSizes(),
        tardis=TardisNames(contracts="cryptofacilities"),
        symbols=krakenfutures_symbols,
        assets={"LUNA2": "LUNA"},
    ),
    "MEXC": ExchangeFacts(
        BookEvidence.SEQUENCE,
        contract_candles=CandleConventions(opens_at="previous close"),
        has_quotes_from_books=True,
        local_numbers=_ALL,
        has_contract_sizes=True,
        states_funding_interval=False,
        tardis=TardisNames("mexc", "mexc-futures"),
        # The first three are MEXC's own names. LUNANEW comes from CoinGlass, and the others from ccxt's spot markets.
        contract_assets={
            "TRUMPOFFICIAL": "TRUMP",
            "FILECOIN": "FIL",
            "PUMPFUN": "PUMP",
            "GASDAO": "GAS",
            "GMTTOKEN": "GMT",
            "FLUX1": "FLUX",
            "LUNANEW": "LUNA",
        },
    ),
    "UPBIT": ExchangeFacts(BookEvidence.WHOLE, has_quotes_from_books=True, local_numbers=_ALL, symbols=upbit_symbols),
    "BITSTAMP": ExchangeFacts(BookEvidence.NONE, has_quotes_from_books=True, local_numbers=_ALL),
}
"""Each one's adapter is the package of its name, in lower case, below ``ingestors.exchanges``."""
_THROUGH_CCXT = {"BITMEX": ExchangeFacts(has_whole_snapshots=True), "GATEIO": ExchangeFacts(has_numbered_sides=True)}
"""What imports know of exchanges without an adapter. GATEIO is ccxt's older name of Gate."""
_UNKNOWN = ExchangeFacts()


def facts_of(ticker: str) -> ExchangeFacts:
    """Return the facts of an exchange, given its name or one of its tickers; the defaults if it is not listed."""
    exchange = ticker.rpartition(".")[2]
    return EXCHANGES.get(exchange) or _THROUGH_CCXT.get(exchange, _UNKNOWN)
