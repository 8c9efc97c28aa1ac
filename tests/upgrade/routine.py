"""What the operator does: record, upgrade, back up, parse raw messages again, and read the verdicts."""

import contextlib
import json
import os
import re
from pathlib import Path

import psutil

from relay.model.periods import MINUTE_NS, SECOND_NS
from relay.model.times import format_ns, parse_iso_ns
from relay.observability.verdict_note import read_note
from tests.support.processes import wait_until
from tests.upgrade.markets import MARKETS, exchange_of, is_perpetual
from tests.upgrade.stage import Stage, retried, succeeded, wait_for_end

_READING = Path(__file__).with_name("reading.py")
_WITHOUT_RAW = re.compile(r"expected raw messages for all that is replaced, .*? in (\S+Z) to (\S+Z)")
_REPLACEMENTS_MAX = 8
_VERDICTS = """
import json, sys
from relay_client import Client
with Client() as client:
    days = [day for ticker in sys.argv[1:] for day in client.checks.verdicts(ticker)]
print(json.dumps([[day.ticker, day.kind, day.verdict] for day in days]))
"""


def add_recordings(stage: Stage) -> None:
    for kinds in dict.fromkeys(MARKETS.values()):
        tickers = [ticker for ticker, own in MARKETS.items() if own == kinds]
        retried(lambda t=tickers, k=kinds: stage.relay("record", "add", *t, "--kind", ",".join(k), "--bars", "1m"), 120)


def wait_until_healthy(stage: Stage) -> None:
    retried(lambda: stage.relay("status"), 300)


def back_up(stage: Stage, name: str) -> None:
    assert "copied" in stage.relay("backup", stage.folder / name)


def upgrade(stage: Stage, environment: Path) -> None:
    """Follow docs/upgrading.md for a change of the Python: stop, and start from a new environment."""
    pids = [stage.platform.process.pid, *stage.pids().values()]
    try:
        stage.relay("down")
        wait_for_end(pids)
        _read(stage, "before")
    finally:
        stage.platform.process.terminate(120)
        stage.environment = environment
        stage.platform.use(environment)
        stage.platform.start()


def fill_from_raw_messages(stage: Stage, ticker: str, start_ns: int) -> None:
    stage.relay("import", "--raw", ticker, "--start", format_ns(start_ns), "--fill")


def replace_from_raw_messages(stage: Stage, ticker: str, earliest_ns: int) -> None:
    """Replace only some minutes, so that most of the rows that are compared are those of the feeds."""
    end_ns = stage.now_ns() - MINUTE_NS
    start_ns = max(earliest_ns, end_ns - 5 * MINUTE_NS)
    for _ in range(_REPLACEMENTS_MAX):
        span = "--start", format_ns(start_ns), "--end", format_ns(end_ns)
        done = stage.run("relay", "import", "--raw", ticker, *span, "--replace")
        refused = _WITHOUT_RAW.search(done.stderr)
        if refused is None:
            break
        # Trades that came by REST have no raw messages. The refusal advises to replace the time beside them.
        first_ns, last_ns = map(parse_iso_ns, refused.groups())
        if first_ns - start_ns > end_ns - last_ns:
            end_ns = first_ns - SECOND_NS
        else:
            start_ns = last_ns + SECOND_NS
    succeeded(done)


def await_daily_verification(stage: Stage, midnight_ns: int) -> None:
    """The platform starts it by itself, ten minutes after the last start of its jobs."""
    checkpoints = stage.data / "checkpoints"
    date = format_ns(midnight_ns - 1)[:10]

    def is_verified() -> bool:
        _favor_verification(stage)
        return read_note(checkpoints).summary.startswith(date)

    wait_until(is_verified, what=f"the verification of {date}", deadline_s=1_200, every_s=5)
    note = read_note(checkpoints)
    assert not note.failures, note
    done = stage.run("python", "-c", _VERDICTS, *MARKETS)
    succeeded(done)
    verdicts = json.loads(done.stdout)
    assert not [one for one in verdicts if one[2] == "differs"], note
    of_trades = {ticker: verdict for ticker, kind, verdict in verdicts if kind == "tick"}
    for ticker in MARKETS:
        # Bybit's holes stay, and the minutes around them cannot be checked.
        allowed = ("agrees", "unchecked") if exchange_of(ticker) == "BYBIT" else ("agrees",)
        assert of_trades.get(ticker) in allowed, f"expected the trades of {ticker} to agree, got {verdicts}"


def _favor_verification(stage: Stage) -> None:
    """At its own low priority, it gets next to no CPU on a busy machine. Only root may raise that."""
    with contextlib.suppress(psutil.Error, OSError):
        for process in psutil.Process(stage.platform.process.pid).children(recursive=True):
            if "spark_jobs.verify" in process.cmdline():
                for thread in process.threads():
                    os.setpriority(os.PRIO_PROCESS, thread.id, -5)


def fetch_funding(stage: Stage) -> None:
    """A recording asks for it only once an hour."""
    end = format_ns(stage.now_ns() - 10 * MINUTE_NS)
    for ticker in filter(is_perpetual, MARKETS):
        stage.relay("data", "fetch", ticker, "--kind", "funding", "--last", "1d", "--end", end)


def read_result(stage: Stage, start_ns: int, end_ns: int) -> None:
    retried(lambda: _read(stage, "after", str(start_ns), str(end_ns)), 60)


def _read(stage: Stage, name: str, *span: str) -> None:
    succeeded(stage.run("python", "-I", _READING, stage.data, stage.folder / name, json.dumps(MARKETS), *span))
