"""The results of ``across``, ``best_quotes`` and ``funding_spreads``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from relay_client.common.frames import Tabular

if TYPE_CHECKING:
    import pyarrow as pa

    from relay.tables.assets.grid import AssetGrid

__all__ = ["AssetSamples", "AssetSummary", "AssetWarning"]


class AssetWarning(UserWarning):
    """A market is left out of an asset's totals, or its values are doubtful."""


@dataclass(frozen=True, repr=False, eq=False)
class AssetSummary(Tabular):
    """Values that combine several markets.

    Each row says which it covers: ``markets`` counts them, and ``absent`` names those whose data are missing. The
    combined value is then null, and the column ``partial…`` has that of the others. ``diverged`` names markets whose
    price is far from the rest, and ``added`` and ``removed`` those that have come or gone since the previous time.
    """

    title: str
    warning: str
    is_simulated: bool
    _rows: pa.Table
    _key: str = "time"

    def __len__(self) -> int:
        return len(self._rows)

    def __repr__(self) -> str:
        return f"AssetSummary({self.title}: {len(self):,} rows{', simulated' if self.is_simulated else ''})"

    def to_arrow(self) -> pa.Table:
        """Return the rows. Their numbers are floats."""
        return self._rows

    def _index(self) -> list[str]:
        return [self._key]


@dataclass(frozen=True, repr=False, eq=False)
class AssetSamples(Tabular):
    """A row for each time and market of an asset. Amounts are coins, and prices are of one coin, in ``quote``.

    Attributes:
        notices: markets that are left out, and anything else that a total should be doubted for.
    """

    notices: tuple[str, ...]
    is_simulated: bool
    _grid: AssetGrid

    @property
    def asset(self) -> str:
        """The asset's name, without a multiplier."""
        return self._grid.plan.query.asset

    @property
    def multipliers(self) -> Mapping[str, float]:
        """The asset's markets, each with the coins that its own price is for."""
        return {market.ticker: market.multiplier for market in self._grid.plan.markets}

    @property
    def left_out(self) -> Mapping[str, str]:
        """The stored markets of that name that do not count, each with the reason."""
        return self._grid.plan.left_out

    @property
    def warning(self) -> str:
        """The notices as one text."""
        return "; ".join(self.notices)

    def __len__(self) -> int:
        return int(self._grid.counts[:, 1:].sum())

    def __repr__(self) -> str:
        simulated = ", simulated" if self.is_simulated else ""
        return f"AssetSamples({self.asset}: {len(self.multipliers)} markets, {len(self):,} rows{simulated})"

    def to_arrow(self) -> pa.Table:
        """Return the rows, ascending by time and ticker. Their numbers are floats."""
        return self._rows

    def totals(self, value: str = "open_interest") -> AssetSummary:
        """Return the sum of a column over the markets; for each currency apart if it is in one.

        ``change`` is the difference to the previous time without the added and removed markets, so a listing is no
        jump. ``is_sample`` marks liquidations of which an exchange publishes only some.

        Args:
            value: ``open_interest``, ``open_interest_value``, ``volume``, ``quote_volume``, ``long_liquidations``,
                ``short_liquidations``, or a depth such as ``bid_depth_10bp``.
        """
        from relay.tables.assets.totals import total_rows

        return self._summary(f"total {value}", total_rows(self._grid, value))

    def best_quotes(self) -> AssetSummary:
        """Return the highest bid and the lowest ask, of spot markets and of perpetuals, in each currency."""
        from relay.tables.assets.totals import best_quote_rows

        return self._summary("best quotes", best_quote_rows(self._grid))

    def funding_spreads(self) -> AssetSummary:
        """Return the widest difference between the funding rates of two exchanges at each time.

        ``settled`` names the markets that have no derivative tickers then, and take part with their last settlement.
        """
        from relay.tables.assets.totals import funding_spread_rows

        return self._summary("funding spreads", funding_spread_rows(self._grid))

    def funding_paid(self) -> AssetSummary:
        """Return for each market with stored settlements the sum of its column ``funding_paid``.

        ``paid`` is null if a step lacks that value, and ``partial_paid`` is the sum of the other steps. Both end at
        ``until``, which is up to three hours before the last time while the newest settlements are still to be fetched.
        """
        from relay.tables.assets.totals import funding_paid_rows

        rows = funding_paid_rows(self._grid)
        return AssetSummary(f"funding paid of {self.asset}", self.warning, self.is_simulated, rows, "ticker")

    @cached_property
    def _rows(self) -> pa.Table:
        from relay.tables.assets.frames import market_rows

        return market_rows(self._grid)

    def _summary(self, title: str, rows: pa.Table) -> AssetSummary:
        return AssetSummary(f"{title} of {self.asset}", self.warning, self.is_simulated, rows)

    def _index(self) -> list[str]:
        return ["time", "ticker"]
