"""Matches the trades of one market: by the exchange's id and nearby time, or else by time and values.

Trades with one id are the same trade if they have the same values within a minute, or the same time. Otherwise they
are two trades. Times are compared as finely as the coarser source states them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from relay.model.evidence import LOCAL_NUMBERS
from relay.model.id_series import SERIES_STEP
from relay.model.kinds.matching import (
    SAME_RECORD_NS,
    TIME_STEP_NS,
    Matching,
    MatchKey,
    Pairing,
    by_time_and,
    every_row,
    with_occurrence_index,
)
from relay.model.periods import MINUTE_NS, SECOND_NS

__all__ = [
    "MATCHING",
    "exchange_ids",
    "generated_numbers",
    "has_exchange_ids",
    "is_local",
    "is_second_of_id",
    "shifted_pairs",
    "time_steps_ns",
]

_VALUES = ("price", "amount", "taker_buy")
_SOURCES = ("imported_from", "fetched_from")
_CUT_MOMENTS_MAX = 2
"""A source may begin and end amid the trades of a moment, so equal trades with other ids are plausible in two."""


def is_local(numbers: Any) -> Any:
    """Return which numbers are local, that is, assigned by an installation instead of the exchange."""
    return (numbers >= LOCAL_NUMBERS.start) & (numbers < LOCAL_NUMBERS.stop)


def has_exchange_ids(numbers: Any) -> Any:
    """Return which trade numbers are the exchange's consecutive ids."""
    is_outside_local = (numbers < LOCAL_NUMBERS.start) | (numbers >= LOCAL_NUMBERS.stop)
    return (numbers >= 0) & is_outside_local


def is_second_of_id(numbers: Any) -> Any:
    """Return which numbers are a negated id. A trade gets one if the exchange has given its id to another trade too."""
    return (numbers < 0) & (numbers > -SERIES_STEP)


def generated_numbers(times_ns: Any) -> Any:
    """Return distinct numbers for trades at ascending times. They are negative, so they prove nothing."""
    steps = np.arange(len(times_ns))
    return np.maximum.accumulate(times_ns - steps) + steps - 2**62


def exchange_ids(trades: pa.Table) -> pa.Array:
    """Return the exchange's id of each trade as text, or null if the trade has none.

    Up to release 0.6.0, an import stored a file's id as the trade number even if the market's feed has local numbers.
    Such an id may lie among the local numbers.
    """
    stated = trades["exchange_trade_id"].cast(pa.string()).combine_chunks()
    if not stated.null_count:
        return stated
    numbers = trades["trade_number"].to_numpy()
    is_id = has_exchange_ids(numbers)
    if "imported_from" in trades.column_names:
        is_id |= is_local(numbers) & trades["imported_from"].is_valid().to_numpy()
    return pc.coalesce(stated, pa.array(numbers, mask=~is_id).cast(pa.string()))


def time_steps_ns(trades: pa.Table) -> Any:
    """Return for each trade the step of its source's times: a minute, a second, or else a millisecond."""
    times_ns = trades["time_ns"].to_numpy()
    steps_ns = np.full(len(trades), TIME_STEP_NS)
    for column in set(_SOURCES).intersection(trades.column_names):
        encoded = trades[column].combine_chunks().cast(pa.string()).dictionary_encode()
        sources = encoded.indices.fill_null(-1).to_numpy()
        for step_ns in (SECOND_NS, MINUTE_NS):
            finer = np.unique(sources[times_ns % step_ns != 0])
            steps_ns[(sources >= 0) & ~np.isin(sources, finer)] = step_ns
    return steps_ns


class _Side:
    """The columns of one side's trades that are compared.

    Attributes:
        has_certain_id: which ids are no guess. A number may be the exchange's id, or one that a fill has given.
    """

    def __init__(self, trades: pa.Table) -> None:
        self.trades = trades
        self.times_ns = trades["time_ns"].to_numpy()
        self.steps_ns = time_steps_ns(trades)
        self.ids = exchange_ids(trades)
        self.has_id = self.ids.is_valid().to_numpy(zero_copy_only=False)
        self.has_certain_id = trades["exchange_trade_id"].is_valid().to_numpy()

    def confirm_ids(self, paired: Any) -> None:
        """Take the numbers of a file as ids, because some of its trades have been paired by them."""
        if len(paired) and "imported_from" in self.trades.column_names:
            files = self.trades["imported_from"].cast(pa.string()).fill_null("")
            is_confirmed = pc.is_in(files, pc.unique(files.take(paired))).to_numpy()
            self.has_certain_id = self.has_certain_id | (self.has_id & is_confirmed)

    def keys(self, places: Any, names: Sequence[str], *, with_id: bool, step_ns: int) -> pa.Array:
        """Return the keys of some trades. They include the time unless ``step_ns`` is 0."""
        parts = [self.trades[name].take(places).combine_chunks() for name in names]
        if with_id:
            parts.append(self.ids.take(places))
        if step_ns:
            parts.append(pa.array(self.times_ns[places] // step_ns))
        texts = (part.cast(pa.string()).fill_null("") for part in parts)
        return with_occurrence_index(pc.binary_join_element_wise(*texts, " "))


class _TradePairing:
    """Pairs trades unless both sides have the exchange's consecutive numbers."""

    def __init__(self, pairing: Pairing) -> None:
        self._pairing = pairing
        self._offered = _Side(pairing.offered)
        self._stored = _Side(pairing.stored)
        has_sides = not (pairing.offered["taker_buy"].null_count or pairing.stored["taker_buy"].null_count)
        self._values = _VALUES if has_sides else _VALUES[:-1]

    def run(self) -> None:
        """Find all pairs."""
        pairing = self._pairing
        eligible = pairing.ours
        self._by_id_and_time(self._values)
        theirs, ours = self.equal_ids_and_values()
        is_near = self.distances_ns(theirs, ours) <= SAME_RECORD_NS
        pairing.add(theirs[is_near], ours[is_near])
        self._by_id_and_time(())
        self._offered.confirm_ids(np.flatnonzero(pairing.stored_index >= 0))
        self._stored.confirm_ids(np.flatnonzero(pairing.is_offered))
        if pairing.is_offered.any() or not self._have_other_kinds_of_id():
            pairing.is_by_id = bool(self._offered.has_certain_id.all() and self._stored.has_certain_id[eligible].all())
            self._by_values(~self._offered.has_certain_id, None)
            self._by_values(None, ~self._stored.has_certain_id)
        else:
            self._by_values(None, None)

    def equal_ids_and_values(self) -> tuple[Any, Any]:
        """Return the indexes of unpaired trades that have the same id and values, at whatever times."""
        theirs, ours = self._unpaired(self._offered.has_id, self._stored.has_id)
        return self._equal(theirs, ours, self._values, with_id=True, step_ns=0)

    def distances_ns(self, theirs: Any, ours: Any) -> Any:
        """Return how far apart the times of paired trades are."""
        return np.abs(self._offered.times_ns[theirs] - self._stored.times_ns[ours])

    def _by_id_and_time(self, names: Sequence[str]) -> None:
        for pair in self._at_one_time(self._offered.has_id, self._stored.has_id, names, with_id=True):
            self._pairing.add(*pair)

    def _by_values(self, their_mask: Any, our_mask: Any) -> None:
        for pair in self._at_one_time(their_mask, our_mask, self._values, with_id=False):
            self._pairing.add(*pair)

    def _have_other_kinds_of_id(self) -> bool:
        """Return whether two sides that share no id give the same trades other ids, as Gate's feed and files may."""
        theirs, ours = self._unpaired(self._offered.has_certain_id, self._stored.has_certain_id)
        if not len(theirs) or not len(ours):
            return False
        their_lengths = pc.min_max(pc.utf8_length(self._offered.ids.take(theirs))).as_py()
        our_lengths = pc.min_max(pc.utf8_length(self._stored.ids.take(ours))).as_py()
        if their_lengths["min"] > our_lengths["max"] + 1 or our_lengths["min"] > their_lengths["max"] + 1:
            return True
        moments: set[int] = set()
        for equal, _ in self._at_one_time(None, None, self._values, with_id=False):
            moments.update((self._offered.times_ns[equal] // SECOND_NS).tolist())
        return len(moments) > _CUT_MOMENTS_MAX

    def _at_one_time(
        self, their_mask: Any, our_mask: Any, names: Sequence[str], *, with_id: bool
    ) -> Iterator[tuple[Any, Any]]:
        """Yield the indexes of unpaired trades with equal keys and times, from the finest times to the coarsest."""
        yield self._equal(*self._unpaired(their_mask, our_mask), names, with_id=with_id, step_ns=TIME_STEP_NS)
        for step_ns in (SECOND_NS, MINUTE_NS):
            theirs, ours = self._unpaired(their_mask, our_mask)
            coarse = theirs[self._offered.steps_ns[theirs] >= step_ns]
            finer = ours[self._stored.steps_ns[ours] < step_ns]
            yield self._equal(coarse, finer, names, with_id=with_id, step_ns=step_ns)
            theirs, ours = self._unpaired(their_mask, our_mask)
            finer = theirs[self._offered.steps_ns[theirs] < step_ns]
            coarse = ours[self._stored.steps_ns[ours] >= step_ns]
            yield self._equal(finer, coarse, names, with_id=with_id, step_ns=step_ns)

    def _unpaired(self, their_mask: Any, our_mask: Any) -> tuple[Any, Any]:
        theirs = self._pairing.theirs
        ours = self._pairing.ours
        return (
            theirs if their_mask is None else theirs[their_mask[theirs]],
            ours if our_mask is None else ours[our_mask[ours]],
        )

    def _equal(self, theirs: Any, ours: Any, names: Sequence[str], *, with_id: bool, step_ns: int) -> tuple[Any, Any]:
        if not len(theirs) or not len(ours):
            return theirs[:0], ours[:0]
        their_keys = self._offered.keys(theirs, names, with_id=with_id, step_ns=step_ns)
        our_keys = self._stored.keys(ours, names, with_id=with_id, step_ns=step_ns)
        places = pc.index_in(their_keys, our_keys).fill_null(-1).to_numpy()
        return theirs[places >= 0], ours[places[places >= 0]]


def shifted_pairs(offered: pa.Table, stored: pa.Table) -> tuple[Any, Any]:
    """Return the indexes of offered and stored trades that have the same id and values, but distant times."""
    trades = _TradePairing(Pairing(offered, stored))
    theirs, ours = trades.equal_ids_and_values()
    is_far = trades.distances_ns(theirs, ours) > SAME_RECORD_NS
    return theirs[is_far], ours[is_far]


def _consecutive_ids(trades: pa.Table) -> pa.ChunkedArray | None:
    return trades["trade_number"] if has_exchange_ids(trades["trade_number"].to_numpy()).all() else None


def _pair(pairing: Pairing) -> None:
    pairing.by_key(MatchKey(_consecutive_ids, is_id=True, is_unique=True))
    if pairing.is_open and not pairing.is_by_id:
        _TradePairing(pairing).run()


MATCHING = Matching(
    # Also match by time and number, because a corrected copy of a file gives its trades the same numbers.
    (by_time_and("trade_number"),),
    _VALUES,
    is_exhaustive=every_row,
    pair=_pair,
)
