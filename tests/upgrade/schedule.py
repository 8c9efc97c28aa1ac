"""Which step happens when. The seed decides the order of the faults and their lengths."""

import random
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from tests.upgrade import faults, guides, routine
from tests.upgrade.stage import Stage

UPGRADE_AT = 0.1
MIDNIGHT_AT = 0.55
"""Shares of the run. The jobs are last restarted soon after midnight, and verify the day ten minutes later."""
_EARLY = (0.16, 0.62)
_LATE = (0.62, 0.93)
_EARLY_PAGES = 12
_FILLED = ("BTC/USDT.BINANCE", "BTC/USD.KRAKEN", "BTC/USDT:USDT.BYBIT", "BTC/USDT:USDT.OKX")
_REPLACED = ("BTC/USDT.BINANCE", "BTC/USDT:USDT.BYBIT", "BTC/USDT.OKX")


class Step(NamedTuple):
    name: str
    act: Callable[[], object]
    is_fault: bool = False


def plan(stage: Stage, seed: int, start_ns: int, upgraded_ns: int) -> list[tuple[float, Step]]:
    """Return the steps after the upgrade, each with the share of the run at which it is due."""
    choose = random.Random(seed)
    pages = [Step(f"guide {page}", partial(guides.follow, stage, page)) for page in guides.PAGES]
    chores = [
        *(Step(f"fill {one}", partial(routine.fill_from_raw_messages, stage, one, start_ns)) for one in _FILLED),
        *(
            Step(f"replace {one}", partial(routine.replace_from_raw_messages, stage, one, upgraded_ns))
            for one in _REPLACED
        ),
        Step("backup", partial(routine.back_up, stage, "backup")),
    ]
    early = [*_faults_of_the_jobs(stage, choose), *_faults_of_the_feeds(stage, choose)]
    late = [*_kills(stage, "gateway", "manager", "reader"), *_faults_of_the_feeds(stage, choose)]
    choose.shuffle(early)
    choose.shuffle(late)
    steps = [
        *_spread(early, *_EARLY),
        *_spread(pages[:_EARLY_PAGES], *_EARLY),
        *_spread(late, *_LATE),
        *_spread(pages[_EARLY_PAGES:], *_LATE),
        *_spread(chores, *_LATE),
    ]
    return sorted(steps, key=lambda pair: pair[0])


def _faults_of_the_jobs(stage: Stage, choose: random.Random) -> list[Step]:
    """Return the faults that may restart the jobs, and so put off the daily verification, and the long outage."""
    return [
        *_kills(stage, "history", "kafka"),
        Step("kill the supervisor", partial(faults.kill_supervisor, stage), True),
        Step("restart", partial(faults.restart, stage), True),
        _lasting("outage of the log", faults.take_log_away, stage, choose.uniform(40, 70)),
        _lasting("outage of the exchanges", faults.take_exchanges_away, stage, choose.uniform(60, 90)),
    ]


def _faults_of_the_feeds(stage: Stage, choose: random.Random) -> list[Step]:
    """The pauses lie below the 3 s after which a quote is late, above them, and above the 15 s of a lease."""
    pauses = (choose.uniform(1.7, 2.6), choose.uniform(3.5, 8), choose.uniform(17, 25))
    return [
        *_kills(stage, "ingestor"),
        *(_lasting("pause of the ingestor", faults.pause_ingestor, stage, seconds) for seconds in pauses),
        Step("disconnect", partial(faults.disconnect, stage), True),
    ]


def _kills(stage: Stage, *names: str) -> list[Step]:
    return [Step(f"kill {name}", partial(faults.kill_part, stage, name), True) for name in names]


def _lasting(name: str, fault: Callable[[Stage, float], None], stage: Stage, seconds: float) -> Step:
    return Step(f"{name} for {seconds:.1f} s", partial(fault, stage, seconds), True)


def _spread(steps: list[Step], first: float, last: float) -> list[tuple[float, Step]]:
    return [(first + (last - first) * (number + 0.5) / len(steps), step) for number, step in enumerate(steps)]
