"""Finds the stored verdicts that have a reason to be made again. Without one, no row is read twice."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from relay.errors import RelayError
from relay.protocol.kinds.registry import KINDS, TICK
from relay.tables.errors import file_named_by
from relay.tables.reader import LakeTables
from relay.tables.verify.candles import read_candles
from relay.tables.verify.day_contents import DayContents
from relay.tables.verify.testimony import Difference, Testimony
from relay.tables.verify.verdicts import CANDLES, VerifiedDay

__all__ = ["FAILURE", "has_other_candles", "has_other_rows", "is_withdrawn", "names_a_file", "with_other_files"]

FAILURE = "failure"
"""Stands in place of the witnesses of a market whose verification has failed."""


def is_withdrawn(verdict: VerifiedDay) -> bool:
    """Return whether its rows were changed, or could not be read because of another day's file."""
    return verdict.rows is None and not _damage(verdict.testimony("files")) and not verdict.testimony(FAILURE)


def names_a_file(verdict: VerifiedDay) -> bool:
    """Return whether one of its own files was damaged or lost."""
    return bool(_damage(verdict.testimony("files")))


def has_other_rows(verdict: VerifiedDay, contents: DayContents) -> bool:
    """Return whether rows were added or removed. A replacement withdraws the verdict itself."""
    series = contents.series.get((verdict.ticker, verdict.kind))
    return verdict.rows not in (None, series.rows if series else 0)


def with_other_files(tables: LakeTables, verdicts: Sequence[VerifiedDay]) -> Iterator[VerifiedDay]:
    """Check the files of some verdicts on one day. Yield those of which a file was damaged or mended since."""
    for kind in {one.kind for one in verdicts}:
        own = [one for one in verdicts if one.kind == kind]
        said = tables.files_testimonies(KINDS[kind], [one.ticker for one in own], within=own[0].span)
        for verdict, files in zip(own, said, strict=True):
            earlier = verdict.testimony("files") or Testimony("files")
            if files.difference_count != earlier.difference_count or not _damage(earlier) <= _damage(files):
                yield verdict


def has_other_candles(tables: LakeTables, verdict: VerifiedDay) -> bool:
    """Return whether the candles of its trades were fetched, replaced, damaged or mended since."""
    said = verdict.testimony(CANDLES)
    if verdict.kind != TICK.name or said is None or verdict.rows is None:
        return False
    try:
        fingerprint = read_candles(tables, verdict.ticker, verdict.span).fingerprint()
    except RelayError as error:
        if file_named_by(error) is None:
            raise
        return not _damage(said)
    return bool(_damage(said)) or fingerprint != said.basis


def _damage(said: Testimony | None) -> set[Difference]:
    return {one for one in said.differences if one.what == "file"} if said else set()
