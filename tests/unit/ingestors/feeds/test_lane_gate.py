"""A lane is closed while its engine is changed, and is opened again only by the outermost block."""

from types import SimpleNamespace

import pytest

from ingestors.feeds.kinds.lane_gate import LaneGate


@pytest.fixture
def gate():
    calls = []
    lane = SimpleNamespace(symbol="X", native=SimpleNamespace(close=lambda _: calls.append("close")))
    gate = LaneGate(
        lane,
        open_lane=lambda _: calls.append("open") or True,
        drain=lambda _: calls.append("drain") or True,
        on_drained=lambda: calls.append("activate"),
    )
    with gate.closed():
        pass
    calls.clear()
    gate.calls = calls
    return gate


def test_nested_blocks_close_and_open_it_once(gate):
    with gate.closed():
        with gate.closed():
            assert not gate.collect()
        assert gate.calls == ["drain", "activate", "close"]
    assert gate.collect()
    assert gate.calls[3:] == ["open", "drain"]


def test_it_stays_closed_after_an_error_until_the_next_block(gate):
    with pytest.raises(ZeroDivisionError), gate.closed():
        _ = 1 / 0
    assert not gate.collect()
    with gate.closed():
        pass
    assert gate.calls == ["drain", "activate", "close", "open"]
