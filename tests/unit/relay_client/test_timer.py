"""The client's thread sleeps until its engine is due, so a time in the past would keep a core busy."""

from relay_client.engine.control.commands import Send
from tests.unit.relay_client.engine.test_session_engine import Script


def test_a_request_that_waits_for_the_relay_is_never_overdue_and_goes_out_when_the_relay_answers():
    script = Script()
    message = script.submit()
    for _ in range(60):
        script.tick(1)
        assert script.engine.due_ns() >= script.now
    script.pass_barrier()
    assert [send.message for send in script.take(Send)] == [message]
