"""The page's SQL for bars that come from several sources."""

from relay.model.tickers import parse_ticker
from spark_jobs.imports.job import ImportRequest, run_import
from tests.support.client_world import ready_world
from tests.support.web import web_server

TICKER = "AAA/USDT.BINANCE"
TEN_MS = 1_740_996_000_000
SPAN = {"start": "2025-03-03T07:00Z", "end": "2025-03-03T14:00Z"}


def test_sql_gives_the_bars_of_python_from_hours_and_from_minutes_with_a_hole(tmp_path):
    hours = [f"{TEN_MS - count * 3_600_000},10,11,10,11,60" for count in (3, 2, 1)]
    minutes = [f"{TEN_MS + count * 60_000},10,11,10,11,1" for count in (*range(1, 70), *range(75, 200))]
    without_trades = f"{TEN_MS},12,12,12,12,0"
    with ready_world(tmp_path) as world, world.client() as client, web_server(world.ports, tmp_path) as http:
        for name, lines in (("hours.csv", hours), ("minutes.csv", [without_trades, *minutes])):
            (tmp_path / name).write_text("\n".join(["time,open,high,low,close,volume", *lines, ""]))
            run_import(ImportRequest([tmp_path / name], parse_ticker(TICKER)), world.tables)
        for period in ("1h", "30m"):
            code = http.get("/api/code", params={"ticker": TICKER, "period": period, **SPAN}).json()
            queried = client.sql(code["sql"])
            bars = client.history(TICKER, period=period, fetch=False, **SPAN).to_arrow()
            assert len(bars) == 5
            assert queried.to_pylist() == bars.select(queried.column_names).to_pylist()
