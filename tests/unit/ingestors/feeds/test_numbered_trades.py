"""An ingestor numbers only the trades that it publishes, where the exchange's ids do not count."""

from types import SimpleNamespace

from ingestors.feeds.engine.values import Connected, Disconnected, LiveTrade, LostCause, Replaced, Trades
from tests.support.exchanges.stand_in import in_loop
from tests.support.feeds.lane_ingestor import START_NS, Ingestor

TICKER = "BTC/USDT.BYBIT"


def trades(*numbers):
    times = {number: START_NS + number * 10**6 for number in numbers}
    made = [LiveTrade(at // 1_000, at, 1, 1, 0, 0, True, at, native_id=f"t{number}") for number, at in times.items()]
    return Trades(TICKER, made)


@in_loop
async def test_trades_that_were_held_at_the_cut_get_no_numbers():
    feed = Ingestor(TICKER, "tick", is_native=False, exchange=SimpleNamespace(recent=None)).feed
    for event in (Connected(TICKER), trades(1, 2), Replaced(TICKER), trades(4, 5)):
        feed.on_event(event)
    cut = feed.cut(is_proved=True)
    feed.on_event(Disconnected(TICKER, LostCause.DISCONNECT))
    assert feed.published == (cut.number, START_NS + 2 * 10**6)
