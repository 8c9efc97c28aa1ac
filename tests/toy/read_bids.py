"""A user's program for the toy kind. It ends with an error unless every way of reading gives the exchange's values."""

import json
import sys
import urllib.request
from decimal import Decimal

from relay.model.times import format_ns
from relay_client import Client, Gap, StateChanged
from tests.support.processes import wait_until

TICKER = "ETH/USD.TOY"
TOPIC = f"{TICKER}|bid"


def call(port, path, body=None):
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", data, timeout=60) as answer:
        return json.load(answer)


def main(request_port, subscribe_port, simulation_port, web_port):
    with Client(request_port=request_port, subscribe_port=subscribe_port) as client, client.subscribe(TOPIC) as bids:
        live = [bids.next(timeout=120) for _ in range(40)]
        sent = call(simulation_port, f"/toy/trades?market=ETH/USD&time={live[0].time_ns}")
        sent = list(dict.fromkeys((time_ns, Decimal(price)) for _, time_ns, price, *_ in sent))
        assert [(one.time_ns, one.bid) for one in live] == sent[:40]
        wait_until(lambda: bids.states == {TOPIC: "UP"}, what="the feed's own heartbeats")
        assert next(bids.batches(max_rows=3))["bid"].null_count == 0

        span = {"start": format_ns(live[0].time_ns + 1), "end": format_ns(live[-1].time_ns)}
        inside = [one for one in live if live[0].time_ns < one.time_ns < live[-1].time_ns]
        wait_until(lambda: client.records(TICKER, kind="bid", **span).status == "OK", what="the table", deadline_s=180)
        assert list(client.records(TICKER, kind="bid", **span)) == inside
        assert list(client.replay(TOPIC, **span).items()) == inside
        assert not client.ticks(TICKER, **span), "a feed of bids starts no feed of ticks"
        served = call(web_port, f"/api/records?ticker={TICKER}&kind=bid&start={span['start']}&end={span['end']}")
        assert [Decimal(row["bid"]) for row in served["rows"]] == [one.bid for one in inside]

        with client.subscribe(TOPIC) as interrupted:
            before = interrupted.next(timeout=120)
            # Bound to a trade of this market, because the connection of the ticks may still be open.
            fault = {"kind": "disconnect", "symbol": "ETH/USD", "every_trades": 1, "count": 1}
            call(simulation_port, "/control/socket-faults", fault)
            while (after := interrupted.next(timeout=120)).message.number == before.message.number + 1:
                before = after
            assert {event.kind for event in interrupted.events() if isinstance(event, StateChanged)} <= {"bid"}
        across = {"start": span["start"], "end": format_ns(after.time_ns + 1)}
        wait_until(lambda: len(client.records(TICKER, kind="bid", start=across["end"])), what="the new run")
        holes = [(item.from_ns, item.to_ns) for item in client.replay(TOPIC, **across).items() if isinstance(item, Gap)]
        assert holes == [(before.time_ns, after.time_ns + 1)]

        past = client.records(TICKER, kind="bid", start="2024-03-05T12:00Z", end="2024-03-05T12:03Z", fetch=True)
        assert (len(past), past.status) == (3, "OK")
        for one in past:
            assert one.bid == Decimal(call(simulation_port, f"/toy/trades?market=ETH/USD&time={one.time_ns}")[0][2])


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
