"""What `relay record add` says of recordings that cannot fit an exchange's limit."""

import pytest

from relay.model.feed_limits import RecordedFeeds, limit_warnings

KINDS = ("tick", "quote", "book")


def recording(count, *, exchange="HYPERLIQUID", kinds=KINDS, standby=False):
    return RecordedFeeds([f"C{number}/USDC:USDC.{exchange}" for number in range(count)], kinds, standby)


@pytest.mark.parametrize(("standby", "fitting"), [(False, 266), (True, 142)])
def test_the_number_of_markets_that_it_names_fits_and_one_more_does_not(standby, fitting):
    warning = limit_warnings([recording(400, standby=standby)])["HYPERLIQUID"]
    assert f"the rest is refused. {fitting} of these 400 markets would fit" in warning
    assert not limit_warnings([recording(fitting, standby=standby)])
    assert "no room is left to replace" in limit_warnings([recording(fitting + 1, standby=standby)])["HYPERLIQUID"]


def test_recordings_count_together_but_a_feed_only_once():
    assert not limit_warnings([recording(250), recording(250)])
    assert "need 1,100" in limit_warnings([recording(250), recording(600, kinds=["tick"])])["HYPERLIQUID"]


def test_fetched_kinds_and_other_exchanges_do_not_count():
    assert not limit_warnings([recording(2_000, kinds=["funding"]), recording(2_000, exchange="BINANCE")])
