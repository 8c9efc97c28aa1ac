"""The spans and calendar cells of a stored series."""

from dataclasses import replace
from datetime import date

import pytest

from relay.model.ranges import Range
from relay.tables.port import StoredSeries, StoredSource
from relay_client.common.times import from_ns
from relay_client.values.recording import RecordingHole
from relay_client.web.stored_time import (
    Cell,
    build_calendar_cells,
    calendar_columns,
    day_start_ns,
    enclosing_period,
    split_into_state_ranges,
)

BTC = "BTC/USDT.BINANCE"
HOUR_NS = 3_600 * 10**9
MARCH_NS = day_start_ns(date(2024, 3, 1))
TODAY = date(2026, 1, 15)


def hours(first, end):
    return Range(MARCH_NS + first * HOUR_NS, MARCH_NS + end * HOUR_NS)


def bars(*covered, **more):
    return StoredSeries(BTC, "ohlc", 3_600, Range(covered[0].start_ns, covered[-1].end_ns), 1, 1, covered, **more)


def hole(within, state, **changes):
    found = RecordingHole(BTC, "ohlc", 3_600, from_ns(within.start_ns), from_ns(within.end_ns), state, None, "why")
    return replace(found, **changes)


def test_spans_fill_the_range_with_each_source_and_each_state_of_a_hole():
    sources = (StoredSource("api", 1, (hours(3, 5),)), StoredSource("file:a.csv", 1, (hours(6, 10), hours(20, 24))))
    series = bars(hours(2, 10), hours(20, 22), provisional=(hours(22, 24),), sources=sources)
    holes = [
        hole(hours(8, 12), "lost"),
        hole(hours(12, 14), "fetching"),
        hole(hours(14, 20), "lost", period_seconds=60),
    ]
    assert [(one.within, one.state, one.sources) for one in split_into_state_ranges(series, hours(0, 30), holes)] == [
        (hours(0, 2), "absent", ()),
        (hours(2, 6), "stored", ("api",)),
        (hours(6, 10), "stored", ("file:a.csv",)),
        (hours(10, 12), "lost", ()),
        (hours(12, 14), "fetching", ()),
        (hours(14, 20), "missing", ()),
        (hours(20, 22), "stored", ("file:a.csv",)),
        (hours(22, 24), "provisional", ("file:a.csv",)),
        (hours(24, 30), "absent", ()),
    ]


def test_a_hole_of_one_nanosecond_is_shown_but_the_rounding_of_a_reported_hole_is_not():
    series = bars(hours(0, 1), Range(hours(2, 3).start_ns + 1, hours(2, 3).end_ns))
    assert [one.state for one in split_into_state_ranges(series, hours(0, 3), [hole(hours(1, 2), "waiting")])] == [
        "stored",
        "waiting",
        "stored",
    ]
    assert build_calendar_cells(series, [hours(2, 3)], [], hours(0, 3).end_ns)[0].hole == "missing"


def test_a_cell_has_its_share_up_to_now_and_its_worst_hole():
    series = bars(hours(12, 48), hours(72, 78))
    days = [hours(24 * day, 24 * day + 24) for day in range(5)]
    holes = [hole(hours(48, 50), "fetching"), hole(hours(50, 52), "lost")]
    assert build_calendar_cells(series, days, holes, hours(0, 78).end_ns) == [
        Cell(0.5, None, (("absent", 12), ("stored", 12))),
        Cell(1, None, (("stored", 24),)),
        Cell(0, "lost", (("fetching", 2), ("lost", 2), ("missing", 20))),
        Cell(1, None, (("stored", 6), ("absent", 18))),
        Cell(0, None, (("absent", 24),)),
    ]
    assert build_calendar_cells(series, days[:1], holes, 0) == [Cell(0, None, (("absent", 24),))]


def test_each_part_of_an_hour_has_a_time_inside_its_state():
    second_ns = HOUR_NS // 3_600
    series = bars(
        Range(MARCH_NS + 200 * second_ns, MARCH_NS + 400 * second_ns), Range(MARCH_NS + 401 * second_ns, 2**62)
    )
    [cell] = build_calendar_cells(series, [hours(0, 1)], [], 2**62)
    assert cell.parts == (("absent", 1), ("stored", 1), ("missing", 1), ("stored", 21))
    assert [time[11:] for time in cell.times] == ["00:00:00Z", "00:03:20.001Z", "00:06:40.001Z", "00:07:30Z"]


@pytest.mark.parametrize(
    ("stored", "within", "first", "last", "count"),
    [
        ([], "2026-01", "2026-01-01", "2026-01-31", 31),
        ([hours(-24, 0)], "2024-02-29", "2024-02-29T00", "2024-02-29T23", 24),
        ([hours(-48, 0)], "2024-02", "2024-02-01", "2024-02-29", 29),
        ([hours(-24, 1)], "2024", "2024-01", "2024-12", 12),
        ([hours(0, 1), hours(-12_000, -11_999)], "all", "2022", "2024", 3),
    ],
)
def test_the_calendar_opens_on_the_shortest_time_that_holds_every_row(stored, within, first, last, count):
    found = [bars(one) for one in stored]
    columns = calendar_columns(enclosing_period(found, TODAY), found, TODAY)
    assert (enclosing_period(found, TODAY), min(columns), max(columns), len(columns)) == (within, first, last, count)
    ranges = list(columns.values())
    assert [one.end_ns for one in ranges[:-1]] == [one.start_ns for one in ranges[1:]]
