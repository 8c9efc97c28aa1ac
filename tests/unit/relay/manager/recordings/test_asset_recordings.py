"""An asset's recording follows its new listings, and asks only for what the exchanges serve."""

import pytest

from relay.access.policy import authorize_request
from relay.access.table import Caller
from relay.errors import AccessError
from relay.manager.engine.commands import SendReply
from relay.manager.recordings.engine.asset_recordings import ListedMarket, markets_by_asset
from relay.protocol.asset_recordings import market_recording
from relay.protocol.codes import ErrorCode
from relay.protocol.recordings import since_by_series
from relay.protocol.v1.market_pb2 import Market
from relay.protocol.v1.recording_pb2 import Recording, RecordingRequest
from tests.unit.relay.manager.recordings.test_recordings import DAY, Desk, user
from tests.unit.relay.manager.world import NOW

FIRST = "ADA/USDT:USDT.BINANCE"
SECOND = "ADA/USDC:USDC.BINANCE"
SPOT = "ADA/USDT.BINANCE"
MONTH_AGO = NOW - 30 * DAY


class AssetDesk(Desk):
    def __init__(self, *tickers, users=None):
        self.by_asset = {"ADA": []}
        super().__init__(users=users)
        for ticker in tickers:
            self.list_market(ticker)

    def list_market(self, ticker, **facts):
        self.listed.append(ticker)
        self.by_asset["ADA"].append(ListedMarket(ticker, **facts))

    def add(self, ticker=FIRST, *, owner=None, name="ADA", **fields):
        of_asset = Recording(name=name, **fields)
        entry = market_recording(of_asset, ticker, [*of_asset.kinds, "ohlc"])
        request = RecordingRequest(action="ADD", recording=entry, of_asset=of_asset)
        if owner:
            authorize_request(Caller(owner, self.access.users[owner]), request)
        commands = self.recorder.handle(request, (b"client",), now_ns=self.now_ns)
        self.run(commands)
        return next(one.message for one in commands if isinstance(one, SendReply))

    def recorded(self):
        self.turn(61)
        return {state.recording.name: state.recording for state in self.ask("LIST").states}


def test_a_new_listing_gets_the_kinds_that_it_has_also_after_a_restart():
    desk = AssetDesk(FIRST)
    desk.add(kinds=["tick", "derivative", "liquidation"])
    assert list(desk.recorded()) == [FIRST]
    assert "BINANCE" in desk.polled
    desk.restart()
    desk.list_market(SPOT)
    desk.list_market(SECOND, unserved=("liquidation",))
    assert {name: (one.asset, list(one.kinds)) for name, one in desk.recorded().items()} == {
        FIRST: ("ADA", ["derivative", "liquidation", "tick"]),
        SECOND: ("ADA", ["derivative", "tick"]),
        SPOT: ("ADA", ["tick"]),
    }
    assert SPOT in desk.states()


def test_a_removed_market_stays_removed_until_it_is_added_again():
    desk = AssetDesk(FIRST, SECOND)
    desk.add(kinds=["tick"])
    assert set(desk.recorded()) == {FIRST, SECOND}
    desk.ask("REMOVE", SECOND)
    assert list(desk.recorded()) == [FIRST]
    desk.restart()
    desk.add(kinds=["quote"])
    assert list(desk.recorded()) == [FIRST]
    desk.add(SECOND, kinds=["tick"])
    assert set(desk.recorded()) == {FIRST, SECOND}


def test_an_asset_ends_with_its_last_market():
    desk = AssetDesk(FIRST)
    desk.add(kinds=["tick"])
    desk.ask("ADD", "ETH/BTC.BINANCE")
    desk.ask("REMOVE", FIRST)
    desk.list_market(SECOND)
    assert list(desk.recorded()) == ["ETH/BTC.BINANCE"]
    assert [one.name for one in desk.store.load().recordings] == ["ETH/BTC.BINANCE"]


def test_a_recording_of_contracts_takes_spot_markets_only_once_they_were_asked_for():
    desk = AssetDesk(FIRST, SPOT)
    desk.add(kinds=["derivative"], periods=[3_600], only_contracts=True)
    assert list(desk.recorded()) == [FIRST]
    desk.add(kinds=["tick"])
    assert (list(desk.recorded()[SPOT].kinds), list(desk.recorded()[SPOT].periods)) == (["tick"], [3_600])


def test_each_kind_of_a_new_listing_keeps_its_own_start_but_none_precedes_the_listing():
    desk = AssetDesk(FIRST)
    desk.add(kinds=["tick", "funding"], starts=[{"kind": "funding", "since": MONTH_AGO}])
    desk.list_market(SECOND, listed_ns=NOW - DAY)
    recorded = desk.recorded()
    assert since_by_series(recorded[FIRST]) == {("funding", 0): MONTH_AGO, ("tick", 0): 0}
    assert since_by_series(recorded[SECOND]) == {("funding", 0): NOW - DAY, ("tick", 0): 0}


def test_a_cancelled_back_fill_does_not_begin_again_for_a_new_listing():
    desk = AssetDesk(FIRST)
    desk.add(kinds=["tick"], since=MONTH_AGO)
    desk.turn()
    desk.run(desk.recorder.cancel_backfills(desk.recorder.backfills([], ""), now_ns=desk.now_ns))
    desk.list_market(SECOND)
    assert desk.recorded()[SECOND].since == 0


def test_a_manager_that_ignores_starts_would_fetch_no_past():
    of_asset = Recording(name="ADA", kinds=["tick", "funding"], since=MONTH_AGO, starts=[{"kind": "tick"}])
    entry = market_recording(of_asset, FIRST, ["tick", "funding"])
    assert (entry.since, since_by_series(entry)) == (0, since_by_series(of_asset))


def test_new_listings_stay_within_their_owners_rights():
    desk = AssetDesk(FIRST, SECOND, SPOT, users={"ann": user("a", roles=["subscribe"], tickers=["*:*"])})
    with pytest.raises(AccessError):
        desk.add(owner="ann", kinds=["tick", "quote"], starts=[{"kind": "tick", "since": MONTH_AGO}])
    desk.add(owner="ann", kinds=["tick"])
    assert {name: one.notify_user for name, one in desk.recorded().items()} == {FIRST: "ann", SECOND: "ann"}


@pytest.mark.parametrize(
    ("ticker", "fields", "text"),
    [
        ("*/USDT.BINANCE", {}, "expected a ticker as a market of an asset"),
        (FIRST, {"name": "ADA/USDT"}, "expected a name such as BTC"),
        (FIRST, {"starts": [{"kind": "tick", "since": NOW + DAY}]}, "expected since in the past"),
    ],
)
def test_a_wrong_request_adds_nothing(ticker, fields, text):
    desk = AssetDesk(FIRST)
    assert text in desk.add(ticker, kinds=["tick", "quote"], **fields).error_message
    assert desk.store.load().recordings == ()


def test_a_kind_that_the_exchange_lacks_is_neither_a_problem_nor_missing():
    desk = AssetDesk(FIRST)
    desk.add(kinds=["openinterest"], since=NOW - DAY)
    assert desk.fetch_all(ErrorCode.NOT_IMPLEMENTED)
    desk.turn(600)
    [state] = desk.ask("LIST").states
    assert (state.problem_count, state.is_stalled, list(state.holes.totals)) == (0, False, [])
    assert list(state.holes.unserved_kinds) == ["openinterest"]


def test_an_asset_stands_for_its_traded_spot_markets_and_perpetuals_in_dollars():
    markets = [
        Market(market_id="1000PEPE/USDT:USDT.BINANCE"),
        Market(market_id="KPEPE/USDC:USDC.HYPERLIQUID", native_symbol="kPEPE"),
        Market(market_id="PEPE/TRY.BINANCE"),
        Market(market_id="PEPE/USDT:USDT-270326.BINANCE"),
        Market(market_id="PEPE/USDC.BINANCE", status="DELISTED"),
        Market(market_id="PEPE/USDC.COINBASE", alias_of="PEPE/USD.COINBASE"),
    ]
    assert markets_by_asset(markets) == {"PEPE": [ListedMarket(one.market_id) for one in markets[:2]]}
