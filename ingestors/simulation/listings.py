"""The markets of the model. Each stand-in lists some of them."""

from __future__ import annotations

from dataclasses import dataclass

from ingestors.released import SIMULATION_NAMES
from ingestors.simulation.records import SimulatedListing
from relay.model.times import parse_iso_ns

__all__ = ["ALTCOIN_PERPETUALS", "MODEL_MARKETS", "ModelMarket"]


@dataclass(frozen=True, slots=True)
class ModelMarket:
    """A listing and the parameters of its trading.

    Attributes:
        price_units: the price around which the market moves.
        size_units: the upper bound of random trade sizes.
        busy: the average number of trades in a minute that has trades.
        quiet_percent: the percentage of minutes without trades.
    """

    listing: SimulatedListing
    price_units: int
    size_units: int
    busy: int
    quiet_percent: int


def _make_model_market(
    symbol: str,
    *,
    price: tuple[int, int],
    size: tuple[int, int],
    listed: str,
    halted: str | None = None,
    alias_of: str | None = None,
    busy: int = 3,
    quiet_percent: int = 20,
) -> ModelMarket:
    listing = SimulatedListing(
        symbol=symbol,
        price_decimals=price[1],
        size_decimals=size[1],
        listed_ns=parse_iso_ns(listed),
        halted_ns=None if halted is None else parse_iso_ns(halted),
        alias_of=alias_of,
    )
    return ModelMarket(listing, price[0], size[0], busy, quiet_percent)


MODEL_MARKETS = (
    _make_model_market(
        "BTC/USDT",
        price=(6_000_000, 2),
        size=(30_000, 5),
        listed="2017-08-17T04:00:00Z",
        busy=6,
        quiet_percent=3,
    ),
    _make_model_market(
        "ETH/USDT",
        price=(300_000, 2),
        size=(50_000, 4),
        listed="2017-08-17T04:00:00Z",
        busy=4,
        quiet_percent=8,
    ),
    _make_model_market("SOL/USDT", price=(15_000, 2), size=(40_000, 3), listed="2020-08-11T06:00:00Z"),
    _make_model_market("XRP/ETH", price=(141_000, 8), size=(900, 0), listed="2018-01-09T03:00:00Z", quiet_percent=30),
    _make_model_market("DOGE/USDT", price=(15_000, 5), size=(20_000, 0), listed="2019-07-05T12:00:00Z"),
    _make_model_market("PEPE/USDT", price=(1_000, 8), size=(90_000_000, 0), listed="2023-05-05T16:00:00Z"),
    _make_model_market(
        "BTTC/USDT",
        price=(10, 8),
        size=(2_000_000_000, 0),
        listed="2022-01-26T08:00:00Z",
        quiet_percent=50,
    ),
    _make_model_market(
        "MATIC/USDT",
        price=(5_000, 4),
        size=(30_000, 1),
        listed="2019-04-26T12:00:00Z",
        halted="2024-09-10T03:00:00Z",
    ),
    _make_model_market("POL/USDT", price=(5_000, 4), size=(30_000, 1), listed="2024-09-13T10:00:00Z"),
    _make_model_market(
        "BTC/USD",
        price=(6_000_000, 2),
        size=(30_000_000, 8),
        listed="2015-01-14T16:00:00Z",
        busy=5,
        quiet_percent=5,
    ),
    _make_model_market(
        "ETH/USD",
        price=(300_000, 2),
        size=(500_000_000, 8),
        listed="2016-05-18T00:00:00Z",
        busy=4,
        quiet_percent=10,
    ),
    _make_model_market("SOL/USD", price=(15_000, 2), size=(4_000_000_000, 8), listed="2021-06-17T16:00:00Z"),
    _make_model_market("XRP/USD", price=(5_000, 4), size=(900_000_000, 6), listed="2019-02-26T17:00:00Z"),
    _make_model_market(
        "DOGE/USD", price=(15_000, 5), size=(90_000, 1), listed="2021-06-03T16:00:00Z", quiet_percent=40
    ),
    _make_model_market(
        "SHIB/USD", price=(100, 8), size=(90_000_000, 0), listed="2021-09-09T16:00:00Z", quiet_percent=50
    ),
    _make_model_market(
        "BTC/USDC",
        price=(6_000_000, 2),
        size=(30_000_000, 8),
        listed="2015-01-14T16:00:00Z",
        alias_of="BTC/USD",
        busy=5,
        quiet_percent=5,
    ),
    _make_model_market(
        "BTC/USDT:USDT", price=(600_000, 1), size=(900, 3), listed="2019-09-08T18:00:00Z", busy=6, quiet_percent=3
    ),
    _make_model_market(
        "ETH/USDT:USDT", price=(300_000, 2), size=(9_000, 3), listed="2019-11-27T08:00:00Z", busy=4, quiet_percent=8
    ),
    _make_model_market(
        "BTC/USDC:USDC", price=(600_000, 1), size=(900, 3), listed="2024-01-04T12:00:00Z", busy=4, quiet_percent=8
    ),
    _make_model_market(
        "BTC/USD:USD", price=(600_000, 1), size=(9_000, 4), listed="2022-03-23T10:00:00Z", busy=4, quiet_percent=8
    ),
    # An inverse contract, whose sizes are whole USD.
    _make_model_market(
        "BTC/USD:BTC", price=(600_000, 1), size=(20_000, 0), listed="2018-08-14T10:00:00Z", busy=5, quiet_percent=5
    ),
)
"""The simulated markets. ``price`` (typical) and ``size`` (largest) are (units, decimals): (10, 8) is 0.0000001."""

ALTCOIN_PERPETUALS = tuple(
    _make_model_market(f"{base}/USDT:USDT", price=price, size=size, listed="2021-01-04T08:00:00Z", quiet_percent=0)
    for base, price, size in (
        ("SOL", (150_000, 3), (900, 1)),
        ("XRP", (50_000, 5), (20_000, 0)),
        ("DOGE", (150_000, 6), (60_000, 0)),
        ("ADA", (45_000, 5), (9_000, 0)),
        ("LINK", (140_000, 4), (4_000, 1)),
        ("LTC", (80_000, 3), (6_000, 2)),
        ("BNB", (580_000, 3), (900, 2)),
        ("AVAX", (280_000, 4), (1_800, 1)),
        ("SUI", (210_000, 5), (22_000, 1)),
        ("DOT", (62_000, 4), (5_000, 1)),
        ("TRX", (130_000, 6), (24_000, 0)),
        ("BCH", (390_000, 3), (700, 2)),
        ("NEAR", (51_000, 4), (5_000, 1)),
        ("UNI", (84_000, 4), (2_600, 1)),
        ("AAVE", (160_000, 3), (1_300, 2)),
        ("APT", (76_000, 4), (2_400, 1)),
        ("ARB", (72_000, 5), (21_000, 1)),
        ("ATOM", (58_000, 4), (2_000, 1)),
    )
)
"""The third model lists these beside each ETH perpetual, so that there are assets to rank."""

globals().update(SIMULATION_NAMES)
