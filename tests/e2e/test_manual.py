"""The code blocks of the README and the guides, run against the platform that a reader gets from `make up`."""

import json

import pytest

from tests.support.manual import blocks_of, run_page
from tests.support.platform import Platform
from tests.support.processes import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

PAGES = (
    # Before any feed is live: `relay status` fails while one is late, as on a busy machine.
    "docs/operations.md",
    "docs/tutorial.md",
    "README.md",
    "clients/python/README.md",
    "docs/history.md",
    "docs/books.md",
    "docs/files.md",
    "docs/export.md",
    "docs/live.md",
    "docs/contracts.md",
    "docs/triggers.md",
    "docs/events.md",
    "docs/research.md",
    "docs/recordings.md",
    "docs/fetches.md",
)


@pytest.fixture(scope="module")
def platform(tmp_path_factory):
    """The pages show the prices of the demo's market, which the shared platform does not have."""
    demo = Platform(tmp_path_factory.mktemp("manual") / "data", "--event-log", "embedded", is_demo=True)
    yield demo
    demo.close()


@pytest.mark.parametrize("page", PAGES)
def test_the_code_runs_and_prints_what_the_page_shows(platform, page, tmp_path, monkeypatch, capsys):
    run_page(platform, page, tmp_path, monkeypatch, capsys)


@pytest.mark.filterwarnings("ignore::relay_client.AssetWarning")
@pytest.mark.release
def test_the_guide_to_comparisons_ends_with_a_table_and_a_chart(platform, tmp_path, monkeypatch, capsys):
    def has_rates_of_both_assets():
        done = platform.command("across", "--json")
        rows = [] if done.returncode else json.loads(done.stdout)
        return {"BTC", "ETH"} <= {row["asset"] for row in rows if row["highest_rate"] is not None}

    def has_ranking_of_the_past():
        done = platform.command("across", "--last=30d", "--json")
        return not done.returncode and all(row["highest_rate"] is not None for row in json.loads(done.stdout))

    _, commands, program, past = (code for kind, code in blocks_of("docs/across.md") if kind != "text")
    for line in commands.splitlines():
        done = platform.command(*line.split()[1:])
        assert done.returncode == 0, done.stderr
    wait_until(has_rates_of_both_assets, what="stored funding rates", deadline_s=400, every_s=20)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RELAY_CONFIG", str(platform.folder / "run" / "relay.toml"))
    exec(program, {})
    assert "ETH/USDT:USDT.BINANCE" in capsys.readouterr().out
    assert (tmp_path / "funding.png").stat().st_size
    wait_until(has_ranking_of_the_past, what="fetched funding", deadline_s=400, every_s=20)
    names = {}
    exec(past, names)
    assert names["btc"].funding_paid().to_df()["paid"].notna().all()
