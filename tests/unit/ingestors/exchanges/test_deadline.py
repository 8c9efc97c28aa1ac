"""An answer that trickles ends with an error, and a large one on a slow link arrives."""

import httpx
import pytest

from ingestors.engine.budget import BudgetLimits, HostBudget
from ingestors.engine.outcomes import ExchangeError, OutcomeKind
from ingestors.exchanges.http import Dialect, HostClient
from relay.errors import PeerError
from relay.observability import Counters
from tests.support.virtual_time import CLOCK, elapse, now, virtually
from tests.unit.ingestors.exchanges.test_downloads import MEGABYTE, URL, downloads_of


def client_of(answer):
    return HostClient(
        base_url="http://exchange.invalid",
        name="test",
        dialect=Dialect(lambda _: None),
        budget=HostBudget(BudgetLimits(10**7, 10**6), jitter=lambda _: 0),
        clock=CLOCK,
        counters=Counters(),
        transport=httpx.MockTransport(answer),
    )


async def trickle(first=b"["):
    """Each byte comes before the timeout of a read."""
    yield first
    for _ in range(1_000):
        await elapse(10)
        yield b" "


async def late_headers(_):
    await elapse(10_000)


@pytest.mark.parametrize(
    "answer",
    [
        lambda _: httpx.Response(200, content=trickle()),
        lambda _: httpx.Response(200, content=trickle(b"[" + b" " * MEGABYTE)),
        late_headers,
    ],
    ids=["body", "after a fast beginning", "headers"],
)
@virtually(1)
async def test_a_trickling_answer_is_a_transient_failure(answer):
    with pytest.raises(ExchangeError, match="timed out") as failure:
        await client_of(answer).get("/markets")
    assert failure.value.outcome.kind is OutcomeKind.TRANSIENT
    assert not failure.value.outcome.is_unreachable
    assert 45 <= now() <= 46


@virtually(1)
async def test_a_large_answer_on_a_slow_link_arrives():
    async def slowly():
        yield b"["
        for _ in range(100):
            await elapse(10)
            yield b" " * 50_000
        yield b"1]"

    response = await client_of(lambda _: httpx.Response(200, content=slowly())).get("/markets")
    assert response.json == [1]


@pytest.mark.parametrize(("call", "seconds"), [("get", 3 * 300), ("head", 90)])
@virtually(1)
async def test_a_trickling_download_fails(tmp_path, call, seconds):
    downloads = downloads_of(tmp_path, lambda _: httpx.Response(200, content=trickle()))
    with pytest.raises(PeerError, match="timed out"):
        await getattr(downloads, call)(URL)
    assert now() == seconds


@virtually(1)
async def test_a_large_download_on_a_slow_link_arrives(tmp_path):
    async def slowly():
        for _ in range(4):
            await elapse(200)
            yield bytes(MEGABYTE)

    download = await downloads_of(tmp_path, lambda _: httpx.Response(200, content=slowly())).get(URL)
    assert download.path.stat().st_size == 4 * MEGABYTE
