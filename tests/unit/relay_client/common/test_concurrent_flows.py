"""Several flows as one."""

import asyncio
from concurrent.futures import Future

import pytest

from relay_client.common.concurrent_flows import run_together
from relay_client.common.flow import call, result_of, run, run_async, wait


@pytest.mark.parametrize("runner", [run, lambda flow: asyncio.run(run_async(flow))])
def test_one_flow_waits_for_another_and_no_more_than_the_limit_have_begun(runner):
    signal = Future()
    log = []

    def waiter():
        log.append((yield from result_of(signal)))

    def setter():
        yield from wait(Future(), timeout_s=0.01)
        log.append("timed out")
        yield from call(lambda: signal.set_result("signalled"))

    def third():
        log.append((yield from call(lambda: "third")))

    runner(run_together([waiter(), setter(), third()], count_max=2))
    assert log == ["timed out", "signalled", "third"]


def test_the_error_of_a_step_reaches_its_flow_and_an_unhandled_one_closes_the_others():
    log = []

    def waiter():
        try:
            yield from result_of(Future())
        finally:
            log.append("closed")

    def failing():
        try:
            yield from call(lambda: 1 / 0)
        except ZeroDivisionError:
            log.append("handled")
        raise KeyError

    with pytest.raises(KeyError):
        run(run_together([waiter(), failing()], count_max=2))
    assert log == ["handled", "closed"]
