"""A flood of subscriptions is cut off before it fills the gateway's memory."""

import zmq


def test_a_million_topics_beside_a_stream(relay):
    key, check_stream = relay.user(), relay.stream()
    sub, monitor = relay.monitored(zmq.SUB, "subscribe", key, zmq.EVENT_DISCONNECTED, sndhwm=0, reconnect_ivl=-1)
    relay.barrier(sub)
    memory = [relay.memory()]
    for batch in range(1_000):
        for number in range(1_000):
            sub.subscribe(f"C{batch}X{number}/USD.NOWHERE|tick")
        check_stream()
        memory.append(relay.memory())
        if monitor.poll(0):
            break
    relay.audited("suspended", who=key.name)
    check_stream()
    assert max(memory) - memory[0] < 150 * 2**20
